import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { Act, Events as History } from "../../api/types";
import { localTime } from "../../lib/format";
import { Badge, Card } from "../../parts/Card";
import { Pending, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";
import { POLL_MS } from "../../shell/status";

function describe({ user, address, changes, namespace }: Act) {
  const who = user === null ? "an anonymous client" : `\`${user}\``;
  return `${who} at ${address}: ${changes}${namespace ? ` in \`${namespace}\`` : ""}`;
}

/** Merges the events and the acts of administrators, newest first. An older node reports no acts. */
function merge({ events, acts = [] }: History) {
  const rows = acts.map((act) => ({ time_ms: act.time_ms, kind: "act", level: "info", text: describe(act) }));
  return [...events, ...rows].sort((a, b) => a.time_ms - b.time_ms).reverse();
}

/** The cluster's history, newest first. */
export function Events() {
  const history = useLoad(api.events, [], 2 * POLL_MS);
  return (
    <Card
      title="Events"
      aside={<small>As this node has seen them since it started, and the acts of administrators</small>}
    >
      <Pending of={history} />
      {history.data && (
        <div class="stack events">
          <Table
            label="Events"
            rows={merge(history.data)}
            pageSize={10}
            columns={[
              { title: "Time", cell: (event) => localTime(event.time_ms) },
              {
                title: "Kind",
                cell: ({ kind, level }) => (
                  <Badge tone={level === "warn" ? "warn" : kind === "act" ? "info" : "plain"}>{kind}</Badge>
                ),
              },
              { title: "Event", cell: (event) => <Prose text={event.text} /> },
            ]}
          />
        </div>
      )}
    </Card>
  );
}
