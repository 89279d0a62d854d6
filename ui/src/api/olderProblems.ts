// Derives the list of problems for a node that reports none, because it is starting or has version 0.4.0.

import { elapsed } from "../lib/format";
import type { NodeStatus, Notice, Problem, ProblemKind, Refusal, Senders } from "./types";

const CRITICAL = ["read_only", "damage", "gap", "writes_refused", "alerts_undelivered"];

function problem(kind: string, cause: string, more: Partial<Problem> = {}): Problem {
  return {
    kind: kind as ProblemKind,
    severity: CRITICAL.includes(kind) ? "critical" : "warning",
    cause,
    reason: "",
    fix: "",
    namespace: null,
    nodes: [],
    other_texts: {},
    refusals: [],
    explosion: null,
    ...more,
  };
}

function ofRefusal(refusal: Refusal) {
  const { cause, error, fix, namespace, lasting } = refusal;
  const kinds: Record<string, string> = { handshake: "handshakes_failing", samples: "samples_rejected" };
  const more = { reason: cause, fix, namespace, refusals: [refusal] };
  return problem(kinds[cause] ?? "writes_refused", error, lasting ? more : { ...more, severity: "info" });
}

function noticesOf(node?: NodeStatus) {
  const texts = [
    ...(node?.conditions.map(({ condition, text }) => [condition, text]) ?? []),
    ["rejections", node?.rejections],
    ["suggestion", node?.suggestion],
  ];
  return texts.flatMap(([kind, text]): Notice[] => (kind && text ? [{ kind, text, nodes: [] }] : []));
}

/** Returns the problems, most severe first. */
export function olderProblems(senders?: Senders, node?: NodeStatus, notices = noticesOf(node)) {
  const list = notices.map(({ kind, text, nodes }) => problem(kind, text, { reason: nodes.join(), nodes }));
  if (node?.explosion) {
    const { explosion } = node;
    const cause = `the metric \`${explosion.metric}\` grows by its label \`${explosion.label}\``;
    list.push(problem("explosion", cause, { fix: "drop that label at the sender", explosion }));
  }
  list.push(...(senders?.refused.map(ofRefusal) ?? []));
  for (const { namespace, seconds } of senders?.silent ?? []) {
    const fix = "check that the senders run, and read their logs";
    list.push(problem("senders_silent", `no sample has arrived for ${elapsed(seconds)}`, { namespace, fix }));
  }
  return ["critical", "warning", "info"].flatMap((level) =>
    list.filter(({ severity }) => severity === level),
  );
}
