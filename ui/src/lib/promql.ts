// Parses and formats PromQL durations and selectors.

import type { Labels } from "../api/prometheus";
import { escapeBidi } from "./bidi";

const UNITS = { y: 31_536_000, w: 604_800, d: 86_400, h: 3600, m: 60, s: 1 };

/** Parses a duration such as `1h30m` into seconds. Returns undefined if it is invalid or zero. */
export function parseDuration(text: string) {
  if (!/^(\d+[ywdhms])+$/.test(text)) return undefined;
  const parts = [...text.matchAll(/(\d+)(\D)/g)];
  return (
    parts.reduce((sum, [, n, unit]) => sum + Number(n) * UNITS[unit as keyof typeof UNITS], 0) || undefined
  );
}

export function printDuration(seconds: number) {
  let text = "";
  for (const unit of ["d", "h", "m", "s"] as const) {
    if (seconds >= UNITS[unit]) text += Math.floor(seconds / UNITS[unit]) + unit;
    seconds %= UNITS[unit];
  }
  return text || "1s";
}

/** Formats labels as a selector. Quotes names that are not valid legacy Prometheus names. */
export function selector({ __name__: metric = "", ...labels }: Labels) {
  const quote = (text: string) => escapeBidi(JSON.stringify(text));
  const pairs = Object.entries(labels).map(
    ([name, value]) => `${/^[a-z_]\w*$/i.test(name) ? name : quote(name)}=${quote(value)}`,
  );
  if (/^[a-z_:][\w:]*$/i.test(metric)) return pairs.length ? `${metric}{${pairs.join(", ")}}` : metric;
  return `{${(metric ? [quote(metric), ...pairs] : pairs).join(", ")}}`;
}
