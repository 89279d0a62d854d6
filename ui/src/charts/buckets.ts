// Turns classic and native histograms into the rows of a heat map.

import { parseValue, type Series } from "../api/prometheus";
import { selector } from "../lib/promql";
import { align, column, type Grid } from "./grid";

export interface Bucket {
  upper: number;
  /** A sparse array of counts, indexed by grid column. */
  counts: number[];
}

/** Returns the sum of all histograms in `series`, lowest bucket first. */
export function buckets(series: Series[], grid: Grid): Bucket[] {
  const rows = new Map<number, number[]>();
  function add(upper: number, at: number, count: number) {
    const counts = rows.get(upper) ?? [];
    counts[at] = (counts[at] ?? 0) + (Number.isFinite(count) ? Math.max(count, 0) : 0);
    rows.set(upper, counts);
  }
  for (const [seconds, histogram] of series.flatMap((one) => one.histograms ?? [])) {
    for (const [, , upper, count] of histogram.buckets ?? [])
      add(parseValue(upper), column(grid, seconds), Number(count));
  }
  // Classic buckets are cumulative, so subtract the next lower bucket of the same histogram.
  const bound = ({ metric }: Series) => parseValue(metric.le ?? "NaN");
  const classic = series.filter((one) => !Number.isNaN(bound(one))).sort((a, b) => bound(a) - bound(b));
  const lowerByHistogram = new Map<string, number[]>();
  for (const one of classic) {
    const histogram = selector({ ...one.metric, le: "" });
    const lower = lowerByHistogram.get(histogram) ?? [];
    align(grid, one.values ?? []).forEach((total, at) => {
      if (total === null) return;
      add(bound(one), at, total - (lower[at] ?? 0));
      lower[at] = total;
    });
    lowerByHistogram.set(histogram, lower);
  }
  return [...rows].map(([upper, counts]) => ({ upper, counts })).sort((a, b) => a.upper - b.upper);
}
