import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import { localTime } from "../../lib/format";
import { Badge, Card } from "../../parts/Card";
import { Pending, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";
import { POLL_MS } from "../../shell/status";

/** The cluster's history, newest first. */
export function Events() {
  const history = useLoad(api.events, [], 2 * POLL_MS);
  return (
    <Card title="Events" aside={<small>As this node has seen them since it started</small>}>
      <Pending of={history} />
      {history.data && (
        <div class="stack events">
          <Table
            label="Events"
            rows={history.data.events.toReversed()}
            pageSize={10}
            columns={[
              { title: "Time", cell: (event) => localTime(event.time_ms) },
              {
                title: "Kind",
                cell: ({ kind, level }) => <Badge tone={level === "warn" ? "warn" : "plain"}>{kind}</Badge>,
              },
              { title: "Event", cell: (event) => <Prose text={event.text} /> },
            ]}
          />
        </div>
      )}
    </Card>
  );
}
