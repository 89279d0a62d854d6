// Types of the Prometheus API. Sarsen's own types are in types.ts, which is generated from the `api` crate.

import type { ExplainedPart } from "./types";

export type Labels = Record<string, string>;
export type Point<Value = string> = [seconds: number, value: Value];

export interface Histogram {
  count: string;
  sum: string;
  buckets?: [ends: number, lower: string, upper: string, count: string][];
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
