import { useState } from "preact/hooks";
import { api, baseOf, DATA_BASE } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { Problem, ProblemKind } from "../../api/types";
import { link } from "../../lib/route";
import { Card } from "../../parts/Card";
import { CopyButton, Tabs } from "../../parts/controls";
import { Failure } from "../../parts/Notice";
import { isCurrent, ProblemList, toneOf } from "../../parts/ProblemList";
import { type PageProps, POLL_MS } from "../../shell/status";
import { recipes, SENDERS } from "./recipes";

/** The page's heading for each kind of problem that keeps data from arriving. */
const HEADINGS: Partial<Record<ProblemKind, string>> = {
  read_only: "A node refuses writes",
  writes_refused: "Writes are refused",
  throttled: "Writes are throttled",
  series_max: "New series are refused",
  series_limit: "New series are refused",
  explosion: "New series are refused",
  samples_rejected: "Some samples are rejected",
  senders_silent: "Your data has stopped arriving",
};

/** Selects all series except the node's own metrics. */
const USER_SERIES = '{__name__!="", job!="sarsen"}';

function Snippet({ code }: { code: string }) {
  return (
    <div class="snippet">
      <pre>{code}</pre>
      <CopyButton text={code} />
    </div>
  );
}

function isAboutWrites({ kind, reason, refusals }: Problem) {
  return refusals.length > 0 || (kind in HEADINGS && !reason.startsWith("query_"));
}

/** Returns whether a problem with writes keeps data from arriving in `namespace` now. */
function affects(problem: Problem, namespace: string) {
  if (!isCurrent(problem) || problem.kind === "handshakes_failing") return false;
  if (problem.namespace === namespace) return true;
  if (problem.refusals.length === 0) return problem.namespace === null;
  // A request without a known or existing namespace may have been meant for this one.
  return problem.refusals.some(
    (refusal) =>
      refusal.cause === "namespace" || (refusal.namespace ?? problem.namespace ?? namespace) === namespace,
  );
}

function FirstSample() {
  const [metric, setMetric] = useState<string>();
  async function look(signal: AbortSignal) {
    if (!metric) setMetric((await api.metricNames({ "match[]": USER_SERIES, limit: 1 }, signal)).data[0]);
  }
  const { error } = useLoad(look, [], metric ? undefined : POLL_MS);
  return (
    <>
      <div class={`verdict ${metric ? "good" : "plain"}`} role="status">
        <h2 class="dot">{metric ? "Your data has arrived" : "Waiting for the first sample"}</h2>
        {metric ? (
          <p>
            Have a look at <a href={link("explore", { metric })}>{metric}</a>, or{" "}
            <a href={link("query")}>write a query</a>.
          </p>
        ) : (
          <p>This node is ready. The box turns green when a sample arrives.</p>
        )}
      </div>
      <Failure error={error} />
    </>
  );
}

export function StartPage({ problems, members, namespace, user }: PageProps) {
  const [sender, setSender] = useState<keyof typeof SENDERS>("prometheus");
  const listed = problems?.filter(isAboutWrites) ?? [];
  const worst = listed.find((problem) => affects(problem, namespace));
  // With the namespace in its URL, a sender with a wrong token is still reported to its team.
  const base = namespace === "default" ? DATA_BASE : baseOf(namespace);
  const needsToken = !!user && (user.name !== null || !user.roles.includes("write"));
  const { hint, code, note } = recipes(base, needsToken)[sender];
  return (
    <div class="stack narrow">
      {worst ? (
        <div class={`verdict ${toneOf(worst)}`} role="status">
          <h2 class="dot">{HEADINGS[worst.kind] ?? HEADINGS.samples_rejected}</h2>
          <p>The cause and the fix are below.</p>
        </div>
      ) : (
        problems && <FirstSample />
      )}
      {listed.length > 0 && (
        <Card
          title="Problems with writes"
          aside={<small>A refusal is listed for five minutes after its last request</small>}
        >
          <ProblemList problems={listed} members={members} />
        </Card>
      )}
      <Card
        title="Send data"
        aside={<Tabs label="Sender" value={sender} options={SENDERS} onChange={setSender} />}
      >
        <p>{hint}</p>
        <Snippet code={code} />
        {note && <small>{note}</small>}
      </Card>
      <Card title="Read it in Grafana">
        <p>Add a data source of the type Prometheus with this URL.</p>
        <Snippet code={base} />
        {user?.name && (
          <small>
            Use basic authentication, with any user name and a token with the role read as the password.
          </small>
        )}
      </Card>
    </div>
  );
}
