// Tests the table of query results and its downloads.

import type { Page } from "@playwright/test";
import { readFileSync } from "node:fs";
import { nativeHistogram } from "./support/data";
import { button, expect, inspect, open, rows, test } from "./support/test";

async function download(page: Page, format: string) {
  const [file] = await Promise.all([
    page.waitForEvent("download"),
    button(page, `Download ${format}`).click(),
  ]);
  expect(file.suggestedFilename()).toBe(`query.${format.toLowerCase()}`);
  return readFileSync(await file.path(), "utf8");
}

test("the table has a sortable column for each label, and downloads its filtered rows", async ({
  page,
  node,
}) => {
  const end = "2025-06-02T10:00:00.000Z";
  const series = [
    'm{pod="web-10",le="+Inf"} 1',
    'm{pod="web-9",le="0.5",note="=1+1"} -2',
    'm{pod="db",le="0.25"} 3',
  ];
  await node.write(series.map((line) => `${line} ${Date.parse(end)}`));
  await open(page, node, "query", { expr: "m", view: "table", end });
  const column = (number: number) => rows(page, "Result").locator(`td:nth-child(${number})`);
  await expect(page.getByRole("columnheader")).toHaveText(["Metric", "le", "note", "pod", "Value"]);
  await expect(page.getByText("At 2025-06-02 12:00:00 · Europe/Berlin")).toBeVisible();
  await button(page, "pod").click();
  await expect(column(4)).toHaveText(["db", "web-9", "web-10"]);
  await button(page, "le").click();
  await button(page, "le").click();
  await expect(column(2)).toHaveText(["+Inf", "0.5", "0.25"]);
  await inspect(page, "query-labels");

  await page.getByLabel("Filter series").fill("web-9");
  await expect(rows(page, "Result")).toHaveCount(1);
  expect(await download(page, "CSV")).toBe(
    `__name__,le,note,pod,timestamp,value\r\nm,0.5,'=1+1,web-9,${end},-2\r\n`,
  );
  expect(JSON.parse(await download(page, "JSON"))).toEqual([
    {
      metric: { __name__: "m", le: "0.5", note: "=1+1", pod: "web-9" },
      value: [Date.parse(end) / 1000, "-2"],
    },
  ]);
});

test("the table lists the buckets of a native histogram", async ({ page, node }) => {
  const request = nativeHistogram("sizes", 40, [2, 7, 3]);
  await expect.poll(async () => (await fetch(`${node.url}/api/v1/write`, request)).text()).toBe("");
  await open(page, node, "query", { expr: "sizes", view: "table" });
  await expect(rows(page, "Result")).toContainText("count 12, sum 40");
  await expect(page.locator(".samples > div")).toHaveText(["(0.5,1] 2", "(1,2] 7", "(2,4] 3"]);
  await inspect(page, "query-buckets");
  expect(await download(page, "CSV")).toContain('"{count:12, sum:40, (0.5,1]:2, (1,2]:7, (2,4]:3}"');
});
