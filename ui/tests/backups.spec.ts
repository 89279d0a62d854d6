import { join } from "node:path";
import { expect, inspect, open, region, test } from "./support/test";

test("the age of the last good backup is shown", async ({ page, newNode }) => {
  const node = await (await newNode({})).start();
  await node.write(["a 1"]);
  await open(page, node, "cluster");
  await expect(region(page, "Backups")).toContainText("Last good backupnone");
  const body = JSON.stringify({ location: join(node.dir, "backups"), every: "6h" });
  expect((await fetch(`${node.url}/api/v1/admin/backups/schedule`, { method: "POST", body })).ok).toBe(true);
  await expect(region(page, "Backups")).toContainText(/Last good backup[\d.]+ s ago.*every 6 h.*64 of 64/);
  await inspect(page, "backups");
});
