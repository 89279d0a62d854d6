// Tests with real clusters.

import { range, shop, SLOW_QUERY } from "./support/data";
import type { Flags, Node } from "./support/node";
import { button, expect, go, inspect, open, openProblems, region, rows, test } from "./support/test";

async function threeNodes(newNode: (flags: Flags) => Promise<Node>, copies: number) {
  const start = async (flags: Flags) => (await newNode({ "self-scrape-interval": "2s", ...flags })).start();
  const a = await start({ zone: "a", "replication-factor": String(copies) });
  const b = await start({ zone: "b", join: a.address });
  const c = await start({ zone: "c", join: a.address });
  await expect
    .poll(async () => (await a.cluster()).nodes.filter((node) => node.voter && node.shards).length)
    .toBe(3);
  await a.write([...shop(), ...range(500).map((n) => `spread{n="${n}"} 1`)]);
  return [a, b, c] as const;
}

test("a killed node shows within 10 s, and partial answers warn", async ({ page, newNode }) => {
  const [a, b, c] = await threeNodes(newNode, 3);
  await open(page, a, "cardinality", { match: "spread" });
  await expect(page.getByRole("status")).toHaveText("Without label n: 1 series instead of 500.");
  for (const [name, text] of Object.entries({
    Explore: "shop_requests_total",
    Activity: "Running queries",
    Namespaces: "Namespace default",
    "Send data": "Your data has arrived",
  })) {
    await go(page, name);
    await expect(page.getByRole("main")).toContainText(text);
  }

  await go(page, "Cluster");
  const verdict = region(page, "Safety").getByRole("heading");
  const name = await c.name();
  await expect(page.getByRole("heading", { level: 3 })).toHaveText(["Zone a", "Zone b", "Zone c"]);
  await expect(page.getByRole("article", { name })).toContainText(/Disk.*free.*Memory[\d.]+ MiB.*Load\d+ %/);
  await expect(page.getByRole("img", { name: `${name}: 64 complete` })).toBeVisible();
  await inspect(page, "cluster");
  await expect(verdict).toHaveText("Safe");

  await c.kill();
  const killed = Date.now();
  await expect(region(page, "Safety")).toContainText(name, { timeout: 10_000 });
  console.log(`the page named the killed node after ${Date.now() - killed} ms`);
  await expect(verdict).toHaveText("Degraded");
  await expect(page.getByRole("img", { name: `${name}: 64 unavailable` })).toBeVisible();
  await expect(region(page, "Hints")).toContainText(`for ${name}`);
  const tile = page.getByRole("article", { name });
  await expect(tile).toContainText(/Not responding since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d/);
  await expect(rows(page, "Events").filter({ hasText: `downnode ${name} (${c.address})` })).toHaveCount(1);
  await expect(tile).toContainText(c.address);
  await expect(page.getByRole("main")).not.toContainText(new URL(c.url).host);
  await inspect(page, "cluster-degraded");

  await b.kill();
  await expect(verdict).toHaveText("Unavailable");
  await open(page, a, "query", { expr: "count(spread)", view: "table" });
  await expect(page.getByText("This answer may be incomplete.").first()).toBeVisible();
  await expect(rows(page, "Result")).toHaveCount(1);
});

test("any node shows the notices, queries and lost backup of another node", async ({ page, newNode }) => {
  const [a, , c] = await threeNodes(newNode, 3);
  const name = await c.name();
  await open(page, a, "activity");
  const write = { method: "POST", body: `long{label="${"x".repeat(70_000)}"} 1\n` };
  await expect.poll(async () => (await fetch(`${c.url}/api/v1/import/prometheus`, write)).status).toBe(400);
  await expect((await openProblems(page)).filter({ hasText: "Samples rejected" })).toContainText(
    `on node ${name} (${c.address})`,
  );

  const headers = { "User-Agent": "Grafana/12", "X-Dashboard-Uid": "shop" };
  const answer = fetch(`${c.url}/api/v1/query_range`, { method: "POST", headers, body: SLOW_QUERY });
  await expect(rows(page, "Running queries")).toContainText([
    "Grafana/12 at 127.0.0.1 · Grafana dashboard shop",
  ]);
  await button(page, "Stop").click();
  expect((await answer).status).toBe(499);
  await expect(rows(page, "Slow queries")).toContainText(["stopped by an administrator"]);
  await inspect(page, "activity-cluster");

  // Each node resolves this path in its own working directory.
  const body = JSON.stringify({ location: "/proc/self/cwd/backups" });
  const created = await fetch(`${c.url}/api/v1/admin/backups/create`, { method: "POST", body });
  expect((await created.json()).error).toBeUndefined();
  await expect.poll(async () => (await a.cluster()).backups.last).toBeTruthy();
  await c.kill();
  await expect(page.getByRole("main")).toContainText("These lists are incomplete: 1 node did not answer.");

  await go(page, "Cluster");
  const tile = page.getByRole("article", { name });
  await expect(tile.getByRole("button", { name: "Heal" })).toBeVisible();
  await tile.getByRole("button", { name: "Remove" }).click();
  await page.getByLabel("The node will never return").check();
  await expect(page.getByRole("dialog")).toContainText(/no other node has the last good backup/i);
  await inspect(page, "plan-warning");
  // The page asks for confirmation again if the plan has become stale.
  await expect(async () => {
    const confirm = button(page, `Remove ${name} permanently`);
    if (await confirm.isVisible()) await confirm.click({ timeout: 5000 });
    await expect(page).toHaveURL(/jobs/, { timeout: 5000 });
  }).toPass();
  await go(page, "Cluster");
  await expect(region(page, "Backups")).toContainText("Last good backupmissing");
  await inspect(page, "backup-missing");
});

test("a drain shows its plan and progress, and is cancelled, paused and throttled", async ({
  page,
  newNode,
}) => {
  // With replication factor 2, one of three nodes can be drained.
  const [a, b, c] = await threeNodes(newNode, 2);
  const name = await b.name();
  const job = region(page, `drain ${name}`);
  /** Starts the job. Retries, because the page asks for confirmation again if the plan has become stale. */
  async function start() {
    await expect(async () => {
      if (await button(page, "Start").isVisible()) await button(page, "Start").click({ timeout: 5000 });
      await expect(job).toBeVisible({ timeout: 5000 });
    }).toPass();
  }
  async function showPlan() {
    await open(page, a, "cluster");
    await button(page.getByRole("article", { name }), "Drain…").click();
    await expect(rows(page, "Planned moves").first()).toContainText(name);
  }

  await showPlan();
  await expect(page.getByRole("dialog")).toContainText(/Copies to make4[23]/);
  await inspect(page, "plan");
  expect((await a.cluster()).jobs).toEqual([]);

  // Kill the destination node, so that the job cannot finish before the test cancels it.
  await c.kill();
  await expect(page).toHaveTitle(/^Unavailable/);
  await start();
  await button(job, "Cancel…").click();
  await button(page, "Cancel the job").click();
  await expect(rows(page, "Finished jobs")).toContainText(["cancelled"]);
  await expect(job).toBeHidden();

  await showPlan();
  await start();
  await button(job, "Pause").click();
  await expect(job.locator(".badge")).toHaveText("paused");
  for (const figure of ["Rate", "Time left"])
    await expect(page.getByText(figure, { exact: true })).toHaveCount(1);
  await page.getByLabel("Throttle").selectOption("16.0 MiB/s per node");
  await expect.poll(async () => (await a.cluster()).moves.limit_bytes_per_second).toBe(16 << 20);
  await c.start();
  await expect(page).toHaveTitle(/^As configured/);
  await button(job, "Resume").click();
  await expect(job).toContainText(/Done[1-9]\d* %Copies[1-9]\d* of \d+/);
  await inspect(page, "jobs");
  await expect(rows(page, "Finished jobs")).toContainText(["done", "cancelled"]);
  await go(page, "Cluster");
  await expect(page.getByRole("img", { name: `${name}: 64 no copy` })).toBeVisible();
  await expect(page.getByRole("article", { name }).locator(".badge").first()).toHaveText("empty");
  await expect(rows(page, "Events")).toContainText([/drain \w+\) finished/, /drain \w+\) was resumed/]);
});

test("the copies of a lost node are shown while they are rebuilt", async ({ page, newNode }) => {
  const start = async (flags: Flags) =>
    (await newNode({ "self-scrape-interval": "2s", "node-loss-grace": "10s", ...flags })).start();
  const a = await start({ "replication-factor": "3" });
  await start({ join: a.address });
  await start({ join: a.address });
  const lost = await start({ join: a.address });
  await expect
    .poll(
      async () => {
        const { nodes, moves } = await a.cluster();
        return [moves.copies, ...nodes.map(({ shards }) => shards)];
      },
      { timeout: 180_000 },
    )
    .toEqual([0, 48, 48, 48, 48]);
  await a.write([...shop(), ...range(20_000).map((n) => `spread{n="${n}"} 1`)]);
  const name = await lost.name();
  await page.setViewportSize({ width: 1366, height: 860 });
  await open(page, a, "cluster");
  await expect(region(page, "Safety").getByRole("heading")).toHaveText("Safe");

  await lost.kill();
  await expect(page.getByRole("article", { name })).toContainText("Not responding since");
  await expect(region(page, "Moves")).toContainText(/Copies left[1-9]/);
  if (process.env.SCREENSHOTS) {
    // The picture for the README, with some of the 48 copies done.
    await expect(region(page, "Moves")).toContainText(/Copies left[123]\d/);
    const { y, height } = (await region(page, "Shards and copies").boundingBox())!;
    const clip = { x: 0, y: 0, width: 1366, height: y + height + 12 };
    await page.screenshot({ path: "../docs/images/healing.png", fullPage: true, clip });
  }
  await expect(region(page, "Safety")).toContainText("Under-replicated shards0 of 64");
});
