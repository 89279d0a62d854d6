import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NodeStatus } from "../src/api/types";
import { range } from "./support/data";
import type { Node } from "./support/node";
import { expect, go, inspect, open, region, rows, test } from "./support/test";

const DAY_MS = 86_400_000;

let location: string;
test.beforeEach(() => (location = mkdtempSync(join(tmpdir(), "sarsen-cold-"))));
test.afterEach(() => rmSync(location, { recursive: true, maxRetries: 3 }));

async function post(node: Node, path: string, body = {}) {
  const response = await fetch(node.url + path, { method: "POST", body: JSON.stringify(body) });
  expect(response.ok, await response.text()).toBe(true);
}

/** Returns the number of block files that a merge or the cold tier has replaced, and that await their removal. */
async function replacedBlocks(node: Node) {
  const { data }: { data: NodeStatus } = await (await fetch(`${node.url}/api/v1/status/node`)).json();
  const files = readdirSync(join(node.dir, "blocks"), { recursive: true, encoding: "utf8" });
  return files.filter((name) => name.endsWith(".block")).length - data.storage!.blocks;
}

test("the cold tier is shown once it is set, with its costs and lost objects", async ({ page, newNode }) => {
  const flags = { "retention-grace": "1s", "limits-cold-cache-bytes-max": "0", shards: "1" };
  const node = await (await newNode(flags)).start();
  const start = Date.now() - 10 * DAY_MS;
  await node.write(range(600).map((tick) => `old ${Math.sin(tick)} ${start + tick * 1000}`));
  // After a restart, the flushed block does not wait for late samples.
  await post(node, "/drain");
  await node.kill();
  await node.start();

  await open(page, node, "namespaces");
  await expect(rows(page, "Costs")).toHaveCount(1);
  for (const name of ["Costs", "Stored on this node"])
    await expect(region(page, name)).not.toContainText(/cold/i);
  await go(page, "Cluster");
  await expect(region(page, "Backups")).toBeVisible();
  const card = region(page, "Cold tier");
  await expect(card).toHaveCount(0);

  await post(node, "/api/v1/admin/cold/set", { location, after: "1d" });
  await expect(card).toContainText(location);
  await expect(card).toContainText(/after 1d.*Stored[1-9]/);

  await go(page, "Namespaces");
  await expect(async () => {
    await page.reload();
    await expect(region(page, "Stored on this node")).toContainText("In the cold tier", { timeout: 2000 });
  }).toPass({ timeout: 60_000 });
  await open(page, node, "query", { expr: "sum_over_time(old[11d])", view: "table" });
  await page.getByText(/1 series · 600 samples read/).click();
  await expect(page.getByText(/from the cold tier in \d+ request/)).toBeVisible();
  await go(page, "Namespaces");
  await expect(region(page, "Costs")).toContainText(/Of which cold.*Cold requests/);
  await inspect(page, "cold-costs");

  // The restart empties the cache in memory. It would recover the samples from a replaced block.
  await expect.poll(() => replacedBlocks(node)).toBe(0);
  await node.kill();
  for (const entry of readdirSync(location, { withFileTypes: true }))
    if (entry.isDirectory()) rmSync(join(location, entry.name), { recursive: true });
  await node.start();
  await fetch(`${node.url}/api/v1/query?query=max_over_time(old[11d])`);
  await go(page, "Cluster");
  await expect(rows(page, "Lost cold objects")).toContainText(["is missing"]);
  await inspect(page, "cold");
});
