// The states of rules and alerts.

import type { Rule, RuleGroup } from "../../api/prometheus";
import { printDuration } from "../../lib/promql";
import type { Tone } from "../../parts/Notice";

/** The states from most to least urgent, with their tones. */
export const TONES: Record<string, Tone> = {
  failing: "bad",
  firing: "bad",
  pending: "warn",
  unknown: "plain",
  inactive: "good",
  recording: "good",
};

export const urgency = (state: string) => Object.keys(TONES).indexOf(state);

export interface RuleRow {
  group: RuleGroup;
  rule: Rule;
  /** Position of the rule in its group. Names may repeat. */
  index: number;
  state: string;
}

export function stateOf({ health, state, type }: Rule) {
  return health === "err" ? "failing" : (state ?? (health === "ok" ? type : health));
}

export function timing({ duration, keepFiringFor }: Rule) {
  const parts = [
    duration && `for ${printDuration(duration)}`,
    keepFiringFor && `keeps firing for ${printDuration(keepFiringFor)}`,
  ];
  return parts.filter(Boolean).join(", ");
}
