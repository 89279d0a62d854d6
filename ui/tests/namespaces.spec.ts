// Tests the choice of a namespace, its settings and costs, and what a bound user sees.

import { writeFileSync } from "node:fs";
import { bearer, startWithTeams } from "./support/teams";
import { button, expect, go, inspect, open, region, rows, test, unfold } from "./support/test";

const token = "the-token-of-team-a-only";
test.use({ httpCredentials: { username: "anything", password: token } });

test("a namespace is created, limited, chosen and deleted", async ({ page, node }) => {
  await open(page, node, "namespaces");
  await page.getByLabel("New namespace").fill("team-a");
  await button(page, "Create…").click();
  await button(page, "Apply").click();
  await page.getByLabel("The header X-Scope-OrgID").selectOption("known");
  await region(page, "Namespace team-a").getByLabel("Active series").fill("1000");
  await page.getByLabel("Relabelling rules").fill("- action: labeldrop\n  regex: pod");
  await button(page, "Review changes").click();
  await expect(rows(page, "Changes")).toHaveCount(2);
  await button(page, "Apply").click();
  await expect(rows(page, "Costs")).toContainText(["default", "0 of 1,000"]);
  await node.write(['orders{pod="a"} 7'], { "X-Scope-OrgID": "team-a" });

  await page.reload();
  await unfold(page, "Unread metrics");
  await expect(rows(page, "Unread metrics")).toContainText(["orders"]);
  await inspect(page, "namespaces-costs");
  await go(page, "Explore");
  await page.getByLabel("Namespace", { exact: true }).selectOption("team-a");
  await expect(page).toHaveURL(/\/ns\/team-a\/#\/explore/);
  await expect(page.getByRole("link", { name: "orders" })).toBeVisible();

  await go(page, "Namespaces");
  await button(page, "Delete…").click();
  await page.getByLabel("Type its name").fill("team-a");
  await button(page, "Delete").click();
  await expect(rows(page, "Costs")).toHaveCount(1);
});

test("a bound user sees the own namespace, and nothing of the cluster", async ({ page, newNode }) => {
  const file = test.info().outputPath("web.yml");
  const admin = { Authorization: "Bearer the-token-of-the-admin" };
  writeFileSync(
    file,
    `bearer_tokens: {ops: {token: the-token-of-the-admin, roles: [admin]}, a: {token: ${token}, roles: [read, write], namespaces: [team-a]}}`,
  );
  const node = await (await newNode({ "web-config-file": file })).start();
  const headers = { ...admin, "Content-Type": "application/json" };
  await fetch(`${node.url}/api/v1/admin/namespaces`, { method: "POST", headers, body: '{"team-a":{}}' });
  await node.write(["orders 7"], { Authorization: `Bearer ${token}` });
  await node.write(["orders 8"], admin);

  await open(page, node, "query", { expr: "orders", view: "table" });
  await expect(page.getByRole("cell", { name: "7", exact: true })).toBeVisible();
  await expect(page.getByRole("navigation").getByText("Cluster")).toHaveCount(0);
  await go(page, "Namespaces");
  await expect(rows(page, "Costs")).toHaveText([/^team-a/]);
  await unfold(page, "Largest metrics");
  await expect(rows(page, "Largest metrics")).toContainText(["orders"]);
  await expect(page.getByRole("alert")).toHaveCount(0);
});

test("a team gets examples that work in its namespace, and sees its limits", async ({ page, newNode }) => {
  const limits = { retention: "30d", series_max: "5000", samples_per_second_max: "2000" };
  const node = await startWithTeams(newNode, { "team-a": limits });
  await node.write(
    ['up{job="shop"} 1', 'scrape_samples_scraped{job="shop"} 9'].map(
      (line) => `${line} ${Date.now() - 60_000}`,
    ),
    bearer("ada"),
  );
  await page.setExtraHTTPHeaders(bearer("ada"));
  for (const [example, table] of [
    ["Targets that are up", "Result"],
    ["Samples per scrape", "Legend"],
    ["Metrics with the most series", "Result"],
  ] as const) {
    await open(page, node, "query");
    await expect(page.locator(".tile")).toHaveCount(3);
    await expect(page.getByRole("main")).not.toContainText("sarsen_");
    await page.getByRole("link", { name: example }).click();
    await expect(rows(page, table).first()).toBeVisible();
  }

  await go(page, "Namespaces");
  await expect(region(page, "Limits of team-a")).toContainText(
    /Retention30d.*Active series2 of 5,000Samples a secondat most 2,000Concurrent queriesno limit/,
  );
  await inspect(page, "namespaces-team");
  await go(page, "Send data");
  await expect(region(page, "Send data")).toContainText(`${node.url}/ns/team-a/api/v1/write authorization:`);
  await expect(region(page, "Send data")).not.toContainText("tls_config");
});

test("the acts of an administrator are among the events, in the order of time", async ({ page, newNode }) => {
  const node = await startWithTeams(newNode, { "team-a": {} });
  await page.setExtraHTTPHeaders(bearer("admin"));
  await open(page, node, "cluster");
  await expect(button(page, "admin")).toBeVisible();
  const events = rows(page, "Events");
  await expect(events.filter({ hasText: "admin at 127.0.0.1" })).toHaveText([/act.*team-a/]);
  const times = await events.locator("td:first-child").allTextContents();
  expect(times.length).toBeGreaterThan(1);
  expect(times).toEqual(times.toSorted().reverse());
  await inspect(page, "cluster-acts");
});

test("a rollup is suggested, previewed, applied and listed with its horizon", async ({ page, newNode }) => {
  const node = await (await newNode({})).start();
  const now = Date.now();
  const pods = [...Array(120).keys()];
  for (const time of [now - 20 * 3_600_000, now - 60_000, now]) {
    await node.write(pods.map((pod) => `orders_total{job="shop",pod="p${pod}"} ${pod} ${time}`));
  }
  await fetch(`${node.url}/api/v1/query?query=topk(3,orders_total)`);
  await open(page, node, "namespaces");
  await unfold(page, "Suggested rollups");
  await expect(rows(page, "Suggested rollups")).toContainText(["orders_total"]);
  await page
    .getByRole("textbox", { name: "Rollups" })
    .fill("[{metrics: orders_.*, without: [pod], keep_raw: 6h}]");
  await button(page, "Review changes").click();
  await expect(rows(page, "Effect of the rollups")).toContainText(["120 → 1"]);
  await expect(page.getByText("topk(3,orders_total)")).toBeVisible();
  await expect(page.getByText("Rollups will replace older raw samples.")).toBeVisible();
  await inspect(page, "namespaces-rollup-preview");
  await button(page, "Apply").click();
  await expect(page.getByRole("dialog")).toHaveCount(0);

  await fetch(`${node.url}/api/v1/admin/purge`, { method: "POST" });
  await page.reload();
  await expect(rows(page, "Raw samples that rollups have replaced")).toContainText([
    "orders_.* without (pod)",
  ]);
  await inspect(page, "namespaces-rollups");
});
