// Notices about the state of the nodes, shown on every page.

import { BASE, baseOf } from "../api/client";
import type { Loaded } from "../api/hooks";
import type { Explosion, Member, NodeStatus, Notice as Report } from "../api/types";
import { bytes, capitalize, count, localTime, plural, shortIds } from "../lib/format";
import { selector } from "../lib/promql";
import { link } from "../lib/route";
import { shellWord } from "../lib/shell";
import { Card } from "../parts/Card";
import { Failure, Notice, Prose } from "../parts/Notice";
import { isAuthError, type Status } from "./status";

/** Returns the title of a condition, which is normally its name in words. */
function titleOf(condition: string) {
  // This condition is also raised when every rule succeeds, but another node cannot deliver alerts.
  if (condition === "rules_failing") return "Problem with rules or alert delivery";
  return capitalize(condition.replaceAll("_", " "));
}

/** Returns the reports of all nodes, or only the serving node's if it is starting or has an older version. */
function reportsOf({ node, cluster }: Status): Report[] {
  if (cluster?.notices) return cluster.notices;
  const reports = node.conditions.map(({ condition, text }): Report => ({
    kind: condition,
    text,
    nodes: [],
  }));
  for (const kind of ["rejections", "suggestion"] as const) {
    if (node[kind]) reports.push({ kind, text: node[kind], nodes: [] });
  }
  return reports;
}

function nameNodes(ids: string[], members: Member[]) {
  if (ids.length === members.length) return "all nodes";
  const names = ids.map((id) => {
    const member = members.find((member) => member.id === id);
    return shortIds(member ? `${id} (${member.address})` : id);
  });
  return `${ids.length > 1 ? "nodes" : "node"} ${names.join(", ")}`;
}

/** Shows the reports of one kind. All but the first are folded, because each node may have its own text. */
function ReportsNotice({ kind, reports, members }: { kind: string; reports: Report[]; members: Member[] }) {
  const [first, ...others] = reports.map(({ text, nodes }) => (
    <>
      {members.length > 1 && nodes.length > 0 && `reported by ${nameNodes(nodes, members)}: `}
      <Prose text={text} />.
    </>
  ));
  return (
    <Notice tone="warn" title={`${titleOf(kind)}:`}>
      {first}
      {others.length > 0 && (
        <details>
          <summary>{plural(reports.slice(1).flatMap(({ nodes }) => nodes).length, "more node")}</summary>
          {others.map((report) => (
            <p>{report}</p>
          ))}
        </details>
      )}
    </Notice>
  );
}

export function NodeNotices({ status: { data, error } }: { status: Loaded<Status> }) {
  if (error) return isAuthError(error) ? <Failure error={error} /> : <Unreachable last={data} />;
  if (!data) return null;
  const { state, reason, explosion } = data.node;
  const reports = reportsOf(data);
  const kinds = [...new Set(reports.map(({ kind }) => kind))];
  return (
    <>
      {data.cluster && state !== "ready" && (
        <Notice tone="bad" title="This node is not ready.">
          <Prose text={capitalize(reason)} />
        </Notice>
      )}
      {kinds.map((kind) => (
        <ReportsNotice
          key={kind}
          kind={kind}
          reports={reports.filter((report) => report.kind === kind)}
          members={data.cluster?.nodes ?? []}
        />
      ))}
      {explosion && <ExplosionNotice {...explosion} />}
    </>
  );
}

function ExplosionNotice({ namespace, metric, label, series }: Explosion) {
  const values = link("cardinality", { match: selector({ __name__: metric }), label });
  return (
    <Notice tone="warn" title="New series of a metric are refused:">
      <code>{metric}</code>
      {namespace && ` in ${namespace}`} has {count(series)} series on this node, and grows by its label{" "}
      <code>{label}</code>. Drop that label at the sender.{" "}
      <a href={`${baseOf(namespace ?? "")}/${values}`}>See its values</a>
    </Notice>
  );
}

function Unreachable({ last }: { last?: Status }) {
  const others = last?.cluster?.nodes.filter(({ id, health }) => id !== last.node.node && health === "up");
  return (
    <Notice tone="bad" title="This node is not responding.">
      {last && `Showing data from ${localTime(last.receivedMs)}. `}The page keeps retrying.
      {others?.slice(0, 3).map(({ http_address }) => (
        <>
          {" "}
          <a href={`//${http_address}/${location.hash}`}>Try {http_address}</a>
        </>
      ))}
    </Notice>
  );
}

/** Replaces every page while the node is starting or waiting for a cluster. */
export function StartupCard({ node: { state, reason, progress } }: { node: NodeStatus }) {
  return (
    <div class="narrow">
      <Card title={state === "waiting" ? "This node is waiting for a cluster" : `This node is ${state}`}>
        <p>
          <Prose text={capitalize(progress?.step ?? reason)} />
        </p>
        {progress && progress.total_bytes > 0 && (
          <>
            <progress aria-label="Start" value={progress.done_bytes} max={progress.total_bytes} />
            <small>
              {bytes(progress.done_bytes)} of {bytes(progress.total_bytes)}
            </small>
          </>
        )}
        {state === "waiting" && (
          <p>
            If there is no cluster yet, create one with{" "}
            <code>sarsen cluster create --url {shellWord(BASE)}</code>.
          </p>
        )}
        <small>This page updates automatically when the node is ready.</small>
      </Card>
    </div>
  );
}
