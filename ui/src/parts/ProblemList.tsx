// Describes the entries of the node's list of problems.

import { baseOf } from "../api/client";
import type { Explosion, Member, Problem, ProblemKind, Refusal, RefusalCause, Severity } from "../api/types";
import { capitalize, elapsed, plural, shortIds } from "../lib/format";
import { selector } from "../lib/promql";
import { link } from "../lib/route";
import { Badge } from "./Card";
import { ClientName } from "./ClientName";
import { Prose, type Tone } from "./Notice";

/** The titles of the kinds whose names do not read well as words. */
const TITLES: Partial<Record<ProblemKind, string>> = {
  sick: "Sick node",
  damage: "Damaged samples",
  gap: "Lost samples",
  series_limit: "Series limit of a node reached",
  series_max: "Series limit reached",
  explosion: "Exploding metric",
  metadata_limit: "Metadata limit reached",
  unauthenticated: "No authentication",
  open_node: "Node without authentication",
  unencrypted: "No encryption between nodes",
  handshakes_failing: "TLS handshakes failing",
  unknown: "Problem",
};

const REFUSAL_CAUSES: Partial<Record<RefusalCause, string>> = {
  credentials: "missing or wrong credentials",
  tls: "request without TLS",
  route: "wrong URL",
  namespace: "unknown namespace",
  format: "invalid request",
  limit: "limit exceeded",
};

const TONES: Record<Severity, Tone> = { critical: "bad", warning: "warn", info: "plain", unknown: "warn" };

export const toneOf = ({ severity }: Problem) => TONES[severity] ?? "warn";

/** Returns whether a problem counts, unlike one that has ended or a stray request. */
export const isCurrent = ({ severity }: Problem) => severity !== "info";

export const titleOf = ({ kind }: Problem) => TITLES[kind] ?? capitalize(kind.replaceAll("_", " "));

/** Returns the title with the words that tell refused writes apart. */
function longTitleOf(problem: Problem) {
  const [refusal] = problem.refusals;
  const cause = problem.kind === "writes_refused" && refusal && REFUSAL_CAUSES[refusal.cause];
  return cause ? `${titleOf(problem)} (${cause})` : titleOf(problem);
}

function nameNodes(ids: string[], members: Member[]) {
  if (ids.length === members.length) return "all nodes";
  const names = ids.map((id) => {
    const member = members.find((member) => member.id === id);
    return shortIds(member ? `${id} (${member.address})` : id);
  });
  return `${ids.length > 1 ? "nodes" : "node"} ${names.join(", ")}`;
}

function valuesAddress({ namespace, metric, label }: Explosion) {
  return `${baseOf(namespace ?? "")}/${link("cardinality", { match: selector({ __name__: metric }), label })}`;
}

function Requests({ refusal, problem }: { refusal: Refusal; problem: Problem }) {
  const { senders, route, requests, last_seconds_ago, error } = refusal;
  const isErrorTold = problem.cause.includes(error) || (problem.fix !== "" && error.includes(problem.fix));
  return (
    <>
      <dt>{senders.length > 1 ? "Senders" : "Sender"}</dt>
      <dd>
        {senders.map((sender, index) => (
          <>
            {index > 0 && ", "}
            <ClientName {...sender} />
          </>
        ))}
        {senders.length > 1 && ", most recently"} to <code>{route}</code>{" "}
        <small>
          {plural(requests, "request")}, last {elapsed(last_seconds_ago || 1)} ago
        </small>
        {!isErrorTold && (
          <p>
            <Prose text={capitalize(error)} />
          </p>
        )}
      </dd>
    </>
  );
}

function Entry({ problem, members }: { problem: Problem; members: Member[] }) {
  const { severity, namespace, nodes, cause, fix, refusals, explosion } = problem;
  const hasNodes = members.length > 1 && nodes.length > 0;
  const otherTexts = hasNodes ? Object.entries(problem.other_texts) : [];
  return (
    <li>
      <p>
        <Badge tone={toneOf(problem)}>{severity}</Badge> <strong>{longTitleOf(problem)}</strong>
        {namespace && (
          <>
            {" "}
            in <code>{namespace}</code>
          </>
        )}
        {hasNodes && <small> on {nameNodes(nodes, members)}</small>}
      </p>
      <dl>
        <dt>Cause</dt>
        <dd>
          <Prose text={capitalize(cause)} />.{" "}
          {explosion && <a href={valuesAddress(explosion)}>See its values</a>}
        </dd>
        {refusals.map((refusal) => (
          <Requests refusal={refusal} problem={problem} />
        ))}
        {fix && (
          <>
            <dt>Fix</dt>
            <dd>
              <Prose text={capitalize(fix)} />.
            </dd>
          </>
        )}
      </dl>
      {otherTexts.length > 0 && (
        <details>
          <summary>{plural(otherTexts.length, "node describes", "nodes describe")} it differently</summary>
          {otherTexts.map(([id, text]) => (
            <p>
              On {nameNodes([id], members)}: <Prose text={text} />.
            </p>
          ))}
        </details>
      )}
    </li>
  );
}

/** Lists problems. It names their nodes if there are several `members`, which a team does not know. */
export function ProblemList({ problems, members = [] }: { problems: Problem[]; members?: Member[] }) {
  return (
    <ul class="problem-list">
      {problems.map((problem) => (
        <Entry
          key={JSON.stringify([problem.kind, problem.reason, problem.namespace])}
          problem={problem}
          members={members}
        />
      ))}
    </ul>
  );
}
