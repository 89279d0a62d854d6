// Tests the Explore, Cardinality, Namespaces and Activity pages.

import { range, shop, SLOW_QUERY } from "./support/data";
import { button, expect, inspect, open, openProblems, region, rows, test, unfold } from "./support/test";

test("a metric is found by its help, and its costliest label is named", async ({ page, node }) => {
  await node.write(shop());
  await open(page, node, "explore");
  await page.getByRole("searchbox").fill("answered");
  await page.getByRole("link", { name: "shop_requests_total" }).click();
  await expect(region(page, "shop_requests_total")).toContainText(
    "counterRequests that the shop has answered.",
  );
  await expect(page.getByRole("img", { name: "Graph of 12 series" })).toBeVisible();
  await expect(rows(page, "Labels")).toContainText(["web-3", "/search", "shop"]);
  await inspect(page, "explore");

  await page.getByRole("link", { name: "12 series" }).click();
  await expect(page.getByRole("status")).toHaveText("Without label pod: 3 series instead of 12.");
  await expect(rows(page, "Growing since yesterday")).toHaveText(["shop_requests_total12+6"]);
  await page.getByRole("link", { name: "route", exact: true }).click();
  await expect(page.getByRole("status")).toHaveText("Without label route: 4 series instead of 12.");
  await expect(rows(page, "By value of route")).toHaveCount(3);
  await page.getByRole("link", { name: "Show all series" }).click();
  await expect(rows(page, "By pair")).toHaveCount(10);
  await inspect(page, "cardinality");

  // Only `le` distinguishes these series, and it is never proposed.
  await open(page, node, "cardinality", { match: "shop_latency_seconds_bucket" });
  await expect(page.getByRole("main")).toContainText("Series in the last hour8Same");
  await expect(page.getByRole("main")).not.toContainText("Without label");

  await open(page, node, "explore", { metric: "sarsen_query_queue_seconds_total" });
  await expect(region(page, "sarsen_query_queue").locator(".badge")).toHaveText(["counter", "seconds"]);
});

test("an exploding metric is named, and the memory shares are shown", async ({ page, newNode }) => {
  const node = await (await newNode({ "limits-series-max": "2000", "self-scrape-interval": "0" })).start();
  await node.write(["steady 1"]);
  const body = range(3000)
    .map((user) => `boom{job="shop",user="${user}"} 1\n`)
    .join("");
  expect((await fetch(`${node.url}/api/v1/import/prometheus`, { method: "POST", body })).status).toBe(400);
  await open(page, node, "cluster");
  await expect(await openProblems(page)).toContainText([/Exploding metric.*boom.* 1,?\d{3} .*label "user"/]);
  await expect(region(page, "Memory")).toContainText(/[\d.]+ .iB of [\d.]+ .iB/);
  await expect(rows(page, "Memory")).toContainText([/^Head.*[\d.]+ [KM]iB/, "Caches", "Writes", "Queries"]);
  await inspect(page, "cluster-explosion");
  await page.getByRole("link", { name: "See its values" }).click();
  await expect(rows(page, "By value of user")).toHaveCount(10);
});

test("a shorter retention shows what it hides before it is applied", async ({ page, node }) => {
  await node.write(shop());
  await open(page, node, "namespaces");
  await expect(region(page, "Largest metrics")).toBeVisible();
  await expect(region(page, "Stored on this node")).toBeVisible();
  expect(await page.evaluate(() => document.documentElement.scrollHeight)).toBeLessThan(1500);
  await unfold(page, "Limits");
  await expect(region(page, "Limits")).toContainText("limits.query_series_max500,000");
  await expect(region(page, "Limits").getByText("limits.query_series_max")).toBeVisible();
  await inspect(page, "namespaces");
  const retention = async () =>
    (await (await fetch(`${node.url}/api/v1/admin/namespaces`)).json()).data[0].retention;
  await page.getByLabel("Retention").fill("12h");
  await button(page, "Review changes").click();
  await expect(page.getByRole("dialog")).toContainText("The cluster has 6 such samples.");
  expect(await retention()).toBe("forever");
  await button(page, "Apply").click();
  await expect.poll(retention).toBe("12h");
});

test("a running query is stopped, and is then among the slow and the costliest ones", async ({
  page,
  node,
}) => {
  await open(page, node, "activity");
  await expect(page.getByText("No query is running.")).toBeVisible();
  const answer = fetch(`${node.url}/api/v1/query_range`, { method: "POST", body: SLOW_QUERY });
  await expect(rows(page, "Running queries")).toContainText([SLOW_QUERY.get("query")!]);
  await button(page, "Stop").click();
  expect((await answer).status).toBe(499);
  await expect(rows(page, "Slow queries")).toContainText(["stopped by an administrator"]);
  await expect
    .poll(async () => (await fetch(`${node.url}/metrics`)).text())
    .toMatch(/^sarsen_queries_running 0/m);
  for (const time of [1, 2, 3]) await fetch(`${node.url}/api/v1/query?query=up&time=${time}`);
  await expect(rows(page, "Costliest queries").locator("td:nth-child(3)")).toHaveCount(2);
  await button(page, "Runs").click();
  await expect(rows(page, "Costliest queries").locator("td:nth-child(3)")).toHaveText(["3", "1"]);
  await expect(rows(page, "Costliest queries")).toContainText(["up/api/v1/query", "mad_over_time"]);
  await inspect(page, "activity");
});
