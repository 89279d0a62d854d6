// Tests the line of problems, as each kind of user sees it.

import type { Page } from "@playwright/test";
import type { Problem } from "../src/api/types";
import { range, shop } from "./support/data";
import { bearer, startWithTeams, whileSending } from "./support/teams";
import {
  expect,
  go,
  inspect,
  open,
  openProblems,
  problemCount,
  problemLine,
  region,
  rows,
  test,
} from "./support/test";

const SCREENS = [
  { width: 390, height: 740 },
  { width: 1366, height: 768 },
];

const badge = (page: Page) => page.getByRole("banner").locator(".badge");

async function expectGraphOnFirstScreen(page: Page) {
  for (const screen of SCREENS) {
    await page.setViewportSize(screen);
    await expect(page.getByRole("img", { name: "Graph" })).toBeInViewport({ ratio: 1 });
    expect((await problemLine(page).boundingBox())!.height, "one line").toBeLessThan(40);
    expect((await page.getByRole("banner").boundingBox())!.height, "one row").toBeLessThan(60);
  }
}

test("three faults make one line, and a team sees only its own", async ({ page, newNode }) => {
  const node = await startWithTeams(newNode, { "team-a": {}, "team-b": { series_max: "2000" } });
  for (const user of ["admin", "ada", "bob"]) await node.write(shop(), bearer(user));
  const post = (path: string, user: string, agent: string, body: string) =>
    fetch(node.url + path, { method: "POST", headers: { ...bearer(user), "User-Agent": agent }, body });
  const write = (namespace: string, user: string, agent: string, lines: string[]) =>
    post(`/ns/${namespace}/api/v1/import/prometheus`, user, agent, lines.join("\n") + "\n");
  const query = { expr: "sum by (route) (rate(shop_requests_total[5m]))" };
  async function signIn(user: string) {
    await page.goto("about:blank");
    await page.setExtraHTTPHeaders(bearer(user));
    await open(page, node, "query", query);
  }

  await signIn("admin");
  await expect(badge(page)).toHaveText("One node");
  await expect(problemLine(page)).toHaveCount(0);

  await post("/api/v1/admin/namespaces", "admin", "curl/8", '{"team-a":{"samples_per_second_max":"10"}}');
  const fast = range(500).map((pod) => `orders{pod="${pod}"} 1`);
  const logins = range(2500).map((user) => `logins{job="shop",user="${user}"} 1`);
  const faults = () =>
    Promise.all([
      write("team-a", "ada", "Prometheus/3.5.0", fast),
      write("team-a", "nobody", "Alloy/1.9", ["orders 1"]),
      write("team-b", "bob", "vmagent", logins),
    ]);
  await whileSending(faults, async () => {
    await expect(problemCount(page)).toHaveText("3 problems");
    await expect(problemLine(page)).toHaveClass(/bad/);
    await expect(problemLine(page).locator(".worst")).toContainText(/^Writes refused.* in team-a/);
    await expect(badge(page)).toHaveText("One node · 3 problems");
    await expect(badge(page)).toHaveClass(/bad/);
    await expectGraphOnFirstScreen(page);
    const entries = await openProblems(page);
    await expect(entries).toHaveText([
      /^critical Writes refused \(missing or wrong credentials\) in team-a.*SenderAlloy\/1.9 at 127.0.0.1.*Fix/,
      /^warning Throttled in team-a.*10 samples per second.*Prometheus\/3.5.0 at 127.0.0.1 as ada.*Fix/,
      /^warning Series limit reached in team-b.*logins.*user.*See its values.*vmagent at 127.0.0.1 as bob.*Fix/,
    ]);
    await inspect(page, "problems-admin");

    await signIn("ada");
    await expect(problemCount(page)).toHaveText("2 problems");
    await expect(badge(page)).toHaveText("One node · 2 problems");
    await expectGraphOnFirstScreen(page);
    await expect(await openProblems(page)).toContainText(["Writes refused", "Throttled in team-a"]);
    await expect(page.locator("body")).not.toContainText(/team-b|bob|logins|vmagent/);
    await inspect(page, "problems-team");
    await go(page, "Send data");
    await expect(page.locator(".verdict h2")).toHaveText("Writes are refused");
    await expect(page.locator("body")).not.toContainText(/team-b|bob|logins|vmagent/);

    await signIn("bob");
    await expect(problemCount(page)).toHaveText("1 problem");
    await expect(badge(page)).toHaveClass(/warn/);
    await go(page, "Send data");
    await expect(page.locator(".verdict h2")).toHaveText("New series are refused");
    await expect(page.locator("body")).not.toContainText(/team-a|\bada\b|Alloy/);
    await (await openProblems(page)).getByRole("link", { name: "See its values" }).click();
    await expect(rows(page, "By value of user")).toHaveCount(10);
  });
});

test("a throttled team is not told that its data has arrived", async ({ page, newNode }) => {
  const node = await startWithTeams(newNode, { "team-a": { samples_per_second_max: "10" }, "team-b": {} });
  await node.write(["orders 1"], bearer("ada"));
  await node.write(["orders 1"], bearer("admin"));
  await page.setExtraHTTPHeaders(bearer("ada"));
  await open(page, node, "start");
  const verdict = page.locator(".verdict h2");
  await expect(verdict).toHaveText("Your data has arrived");

  const body = range(500)
    .map((pod) => `orders{pod="${pod}"} 1\n`)
    .join("");
  const request = { method: "POST", headers: bearer("ada"), body };
  await whileSending(
    () => fetch(`${node.url}/api/v1/import/prometheus`, request),
    async () => {
      await expect(verdict).toHaveText("Writes are throttled");
      await inspect(page, "start-throttled");

      // The administrator's page is about `default`.
      await page.setExtraHTTPHeaders(bearer("admin"));
      await page.reload();
      await expect(region(page, "Problems with writes")).toContainText("Throttled in team-a");
      await expect(verdict).toHaveText("Your data has arrived");
    },
  );
});

test("a long list of problems scrolls, and stays open while it changes", async ({ page, node }) => {
  const problem = (index: number): Problem => ({
    kind: "rules_failing",
    reason: "",
    severity: index < 30 ? "warning" : "info",
    namespace: `team-${index}`,
    cause: "rules fail ".repeat(30),
    fix: "mend them",
    nodes: ["n1", "n2"],
    other_texts: { n2: "another text" },
    refusals: [],
    explosion: null,
  });
  let problems = range(32).map(problem);
  await page.route("**/status/node?*", async (route) => {
    const json = await (await route.fetch()).json();
    const cluster = json.data.clusterStatus;
    const nodes = ["n1", "n2"].map((id) => ({ ...cluster.nodes[0], id }));
    Object.assign(cluster, { problems, nodes, safety: "safe", title: "SAFE" });
    await route.fulfill({ json });
  });
  await open(page, node, "query", { expr: "vector(1)" });
  await expect(badge(page)).toHaveText("Safe · 30 problems");
  await expect(badge(page)).toHaveClass(/warn/);
  await expectGraphOnFirstScreen(page);

  const entries = await openProblems(page);
  await expect(entries).toHaveCount(32);
  await expect(entries.first()).toContainText("in team-0 on all nodes");
  await expect(entries.first().getByText("another text")).toBeHidden();
  await entries.first().getByText("1 node describes it differently").click();
  await expect(entries.first().getByText("another text")).toBeVisible();
  const list = page.getByRole("group", { name: "All problems" });
  expect((await list.boundingBox())!.height).toBeLessThanOrEqual(768 / 2);
  await list.press("End");
  await expect(entries.last()).toBeInViewport();
  problems = problems.slice(1);
  await expect(problemCount(page)).toHaveText("29 problems");
  await expect(entries.last()).toBeInViewport();

  problems = problems.slice(-2);
  await expect(problemLine(page)).toHaveCount(0);
  await expect(badge(page)).toHaveText("Safe");
  await expect(badge(page)).toHaveClass(/good/);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("the notices and refusals of an older node are listed as problems", async ({ page, newNode }) => {
  const node = await startWithTeams(newNode, { "team-a": {} });
  await fetch(`${node.url}/api/v1/write`, { method: "POST", headers: bearer("ada"), body: "invalid" });
  await page.route("**/status/problems", (route) => route.fulfill({ status: 404, body: "not found" }));
  await page.route("**/status/node?*", (route) => route.continue({ url: `${node.url}/api/v1/status/node` }));
  await page.route("**/status/cluster", async (route) => {
    const json = await (await route.fetch()).json();
    delete json.data.problems;
    json.data.notices = [{ kind: "read_only", text: "the disk is full", nodes: [json.data.me] }];
    await route.fulfill({ json });
  });

  await page.setExtraHTTPHeaders(bearer("admin"));
  await open(page, node, "start");
  await expect(problemCount(page)).toHaveText("1 problem");
  await expect(await openProblems(page)).toHaveText([/^critical Read only.*disk is full/, /^info .*team-a/]);

  await page.setExtraHTTPHeaders(bearer("ada"));
  await page.reload();
  await expect(region(page, "Problems with writes").getByRole("listitem")).toHaveText([/invalid request/]);
  await expect(page.getByRole("alert")).toHaveCount(0);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
