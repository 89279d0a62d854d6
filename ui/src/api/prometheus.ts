// Types of the Prometheus API. Sarsen's own types are in types.ts, which is generated from the `api` crate.

import type { ExplainedPart } from "./types";

export type Labels = Record<string, string>;
export type Point<Value = string> = [seconds: number, value: Value];

/** `ends` tells which bounds are inclusive: 0 the upper, 1 the lower, 2 neither and 3 both. */
type Bucket = [ends: number, lower: string, upper: string, count: string];

export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}

export interface Series {
  metric: Labels;
  value?: Point;
  values?: Point[];
  histogram?: Point<Histogram>;
  histograms?: Point<Histogram>[];
}

type Result =
  { resultType: "vector" | "matrix"; result: Series[] } | { resultType: "scalar" | "string"; result: Point };

export type QueryData = Result & {
  stats?: {
    timings: { execTotalTime: number; execQueueTime: number };
    samples: { totalQueryableSamples: number; peakSamples: number };
  };
  explain?: ExplainedPart;
};

export interface Metadata {
  type: string;
  help: string;
  unit: string;
}

/** Returns a query result as a list of series. A scalar or string becomes one series without labels. */
export function seriesOf(data: QueryData): Series[] {
  switch (data.resultType) {
    case "vector":
    case "matrix":
      return data.result;
    default:
      return [{ metric: {}, value: data.result }];
  }
}

/** Parses a sample value in Prometheus's format, including `+Inf` and `-Inf`. */
export const parseValue = (text: string) => Number(text.replace("Inf", "Infinity"));

/** Returns the names of all labels in `series`, sorted, with the metric name first. */
export function labelNames(series: Series[]) {
  const names = new Set(series.flatMap(({ metric }) => Object.keys(metric)));
  return [...(names.delete("__name__") ? ["__name__"] : []), ...[...names].sort()];
}

/** Returns the value of a label, or "" if it is missing, even if its name is that of a property such as `constructor`. */
export const labelValue = ({ metric }: Series, name: string) =>
  Object.hasOwn(metric, name) ? metric[name]! : "";

/** Returns all samples of a series, oldest first. */
export function pointsOf({
  value,
  histogram,
  values = [],
  histograms = [],
}: Series): Point<string | Histogram>[] {
  const single = value ?? histogram;
  return single ? [single] : [...values, ...histograms].sort((a, b) => a[0] - b[0]);
}

/** Formats the bounds of a bucket, such as `(1,2]`. */
export const interval = ([ends, lower, upper]: Bucket, print = (bound: string) => bound) =>
  `${"([(["[ends]}${print(lower)},${print(upper)}${"]))]"[ends]}`;

/** Formats a sample value. A histogram is formatted as in Prometheus: `{count:7, sum:9, (1,2]:7}`. */
export function printValue(value: string | Histogram) {
  if (typeof value === "string") return value;
  const buckets = (value.buckets ?? []).map((bucket) => `, ${interval(bucket)}:${bucket[3]}`);
  return `{count:${value.count}, sum:${value.sum}${buckets.join("")}}`;
}

/** A group in the answer of `/api/v1/rules`. Durations are seconds, and times are RFC 3339. */
export interface RuleGroup {
  file: string;
  name: string;
  interval: number;
  /** The address of the node that evaluates the group, or empty if none has yet. */
  node: string;
  turnsMissed: number;
  rules: Rule[];
}

export interface Rule {
  /** `for` and `keep_firing_for` of an alerting rule, in seconds. */
  duration?: number;
  keepFiringFor?: number;
  labels?: Labels;
  type: "alerting" | "recording";
  name: string;
  query: string;
  health: "ok" | "err" | "unknown";
  lastError?: string;
  lastEvaluation: string;
  evaluationTime: number;
  samplesRead: number;
  series: number;
  /** Only alerting rules have a state and alerts. */
  state?: string;
  alerts?: Alert[];
}

export interface Alert {
  labels: Labels;
  annotations: Record<string, string>;
  state: string;
  activeAt: string;
  value: string;
}
