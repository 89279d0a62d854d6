// Checks that need no browser.

import { expect, test } from "@playwright/test";
import { spawnSync } from "node:child_process";
import type { Series } from "../src/api/prometheus";
import { buckets } from "../src/charts/buckets";
import { selector } from "../src/lib/promql";

test("the sources are formatted and typed, and the checked-in bundle is current and small", () => {
  const { status, stdout, stderr } = spawnSync("npm", ["run", "check"], { encoding: "utf8" });
  expect(status, stdout + stderr).toBe(0);
});

test("a heat map sums classic and native histograms bucket by bucket", () => {
  const classic = (pod: string, le: string, total: string): Series => ({
    metric: { pod, le },
    values: [[0, total]],
  });
  const native: Series = {
    metric: {},
    histograms: [[0, { count: "7", sum: "9", buckets: [[0, "1", "2", "7"]] }]],
  };
  const series = [
    classic("a", "+Inf", "5"),
    classic("a", "1", "2"),
    classic("b", "1", "10"),
    classic("b", "+Inf", "11"),
    native,
  ];
  expect(buckets(series, { start: 0, end: 0, step: 1 })).toEqual([
    { upper: 1, counts: [12] },
    { upper: 2, counts: [7] },
    { upper: Infinity, counts: [4] },
  ]);
});

test("a selector quotes names outside the classic alphabet", () => {
  expect(selector({ __name__: "a:b", c: '"\n' })).toBe('a:b{c="\\"\\n"}');
  expect(selector({ __name__: "a.b", "c.d": "e" })).toBe('{"a.b", "c.d"="e"}');
});
