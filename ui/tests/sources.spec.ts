// Checks that need no browser.

import { expect, test } from "@playwright/test";
import { execSync, spawnSync } from "node:child_process";
import type { Series } from "../src/api/prometheus";
import { buckets } from "../src/charts/buckets";
import type { TaggedSeries } from "../src/charts/labels";
import { stack } from "../src/charts/stack";
import { axisLabels, elapsed, shortIds } from "../src/lib/format";
import { selector } from "../src/lib/promql";
import { shellWord } from "../src/lib/shell";
import { toCsv } from "../src/pages/query/download";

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

test("a CSV cell is never a formula, and numbers stay numbers", () => {
  const cell = (text: string) =>
    toCsv([{ metric: {}, value: [0, text] }]).slice(
      "timestamp,value\r\n1970-01-01T00:00:00.000Z,".length,
      -2,
    );
  for (const text of ["=1+1", "+A1", "-1+A1", "@SUM(A1)", " =A1"]) expect(cell(text)).toBe(`'${text}`);
  for (const text of ["-2", "-1.5e-07", "+Inf", "NaN", "a=b"]) expect(cell(text)).toBe(text);
  expect(cell('="a",\n')).toBe(`"'=""a"",\n"`);
  const series = [
    {
      tag: "A",
      metric: { "=x": "1" },
      values: [
        [0, "2"],
        [0.5, "3"],
      ],
    },
    { tag: "B", metric: { constructor: "4" }, value: [1, "5"] },
  ] as TaggedSeries[];
  expect(toCsv(series).split("\r\n")).toEqual([
    "expression,'=x,constructor,timestamp,value",
    "A,1,,1970-01-01T00:00:00.000Z,2",
    "A,1,,1970-01-01T00:00:00.500Z,3",
    "B,,4,1970-01-01T00:00:01.000Z,5",
    "",
  ]);
});

test("a selector quotes names outside the classic alphabet", () => {
  expect(selector({ __name__: "a:b", c: '"\n' })).toBe('a:b{c="\\"\\n"}');
  expect(selector({ __name__: "a.b", "c.d": "e" })).toBe('{"a.b", "c.d"="e"}');
});

test("an axis has one notation and distinct labels", () => {
  expect(axisLabels([0, 0.00008, 0.0001])).toEqual(["0", "8.00e-5", "1.00e-4"]);
  expect(axisLabels([0.0001, 0.0002, Infinity])).toEqual(["0.0001", "0.0002", "∞"]);
  expect(axisLabels([1000, 1500])).toEqual(["1K", "1.5K"]);
  expect(axisLabels([100_001, 100_002])).toEqual(["100001", "100002"]);
  expect(axisLabels([0.00001001, 0.00001002])).toEqual(["1.001e-5", "1.002e-5"]);
});

test("node ids are shortened, and the name of an object is not", () => {
  const id = "0123456789abcdef".repeat(2);
  const object = `s3://b/${id}/0/${id}.block`;
  expect(shortIds(`node ${id} misses ${object}`)).toBe(`node 01234567 misses ${object}`);
});

test("whole hours have no decimal", () => {
  expect([6 * 3600, 2.5 * 3600].map(elapsed)).toEqual(["6 h", "2.5 h"]);
});

test("a shell reads any quoted name as one unchanged word", () => {
  const names = [
    "",
    "a b",
    "it's",
    "'; echo x; '",
    "$(echo x)",
    "`echo x`",
    "$HOME",
    "*",
    "~",
    "a\n",
    "\\",
    '{a="é"}',
  ];
  for (const name of names)
    expect(execSync(`printf '<%s>' ${shellWord(name)} end`, { encoding: "utf8" })).toBe(`<${name}><end>`);
  expect(shellWord("http://db:7420/ns/team-a")).toBe("http://db:7420/ns/team-a");
});

test("a stack skips gaps, and keeps positive and negative values apart", () => {
  const lines = [
    [1, null, -1],
    [2, 2, 2],
    [4, 4, -4],
  ];
  expect(stack(lines)).toEqual([
    [1, null, -1],
    [3, 2, 2],
    [7, 6, -5],
  ]);
});
