// Tests the Alerts page.

import { range } from "./support/data";
import { expect, inspect, open, rows, test } from "./support/test";

const GROUP = `name: heat
interval: 200ms
rules:
- {alert: Hot, expr: heat > 30, annotations: {summary: "<b>{{ $labels.room }}</b> has {{ $value }}"}}
- {record: same, expr: heat, labels: {room: any}}`;

test("alerts and failing rules are shown, and link to their graphs", async ({ page, node }) => {
  await node.write(['heat{room="attic"} 35', 'heat{room="cellar"} 12']);
  expect((await fetch(`${node.url}/config/v1/rules/home`, { method: "POST", body: GROUP })).status).toBe(202);
  await expect.poll(async () => (await fetch(`${node.url}/api/v1/rules`)).text()).toContain('"firing"');
  await open(page, node, "alerts");
  await expect(page.getByRole("article")).toContainText([
    /^samefailing/,
    /^Hot1 firing.*, value 35.*<b>attic<\/b> has 35/,
  ]);
  await expect(rows(page, "Rules")).toContainText([/^failingsame.*same labelset/, /^firingHot.*home: heat/]);
  await inspect(page, "alerts");

  await page.getByRole("searchbox").fill("failing");
  await expect(rows(page, "Rules")).toHaveCount(1);
  await page.getByRole("article").getByRole("link", { name: "same" }).click();
  await expect(page).toHaveURL(/#\/query\?expr=heat$/);
  await page.goto(`${node.url}/graph?g0.expr=heat+%3E+30&g0.tab=1`);
  await expect(page).toHaveURL(/#\/query\?expr=heat\+%3E\+30$/);
});

const DISKS = `name: disks
interval: 200ms
rules:
- alert: Full
  expr: used
  labels: {severity: critical}
  annotations: {runbook: "https://wiki.example/{{ $labels.disk }}", script: "javascript:alert(1)"}
- {alert: Filling, expr: max(used), for: 1h}`;

test("alerts are grouped by rule, filtered, and counted in other namespaces", async ({ page, node }) => {
  const post = async (path: string, body: string, headers = {}) =>
    expect((await fetch(`${node.url}/${path}`, { method: "POST", body, headers })).ok).toBe(true);
  await post("api/v1/admin/namespaces", '{"team": {}}', { "Content-Type": "application/json" });
  const samples = Array.from({ length: 30 }, (_, disk) => `used{disk="d${disk}"} 1234567.891\n`);
  await post("ns/team/api/v1/import/prometheus", samples.join(""));
  await post("ns/team/config/v1/rules/storage", DISKS);
  await expect
    .poll(async () => (await fetch(`${node.url}/ns/team/api/v1/rules`)).text())
    .toContain('"firing"');
  await open(page, node, "alerts");
  await expect(page.getByText("There are no rules in default")).toBeVisible();
  await page.getByRole("link", { name: "team (2 rules, 1 firing, 0 failing)" }).click();
  const rules = page.getByRole("article");
  await expect(rules).toContainText([/^Full30 firing.*1\.235M.*Show 27 more/, /^Filling1 pending.*for 1h/]);
  await expect(page.getByText("this node has no Alertmanager")).toBeVisible();
  await inspect(page, "alerts-grouped");

  await page.getByRole("searchbox").fill('severity="critical" example/d17');
  await expect(rules.getByRole("link")).toHaveText(["Full", "https://wiki.example/d17"]);
  await page.getByRole("searchbox").fill("");
  await page.getByRole("button", { name: "Pending 1" }).click();
  await expect(rules).toHaveText([/^Filling/]);
});

test("a long expression is shortened until it is clicked", async ({ page, node }) => {
  const body = `{name: long, rules: [{record: total, expr: ${Array(80).fill("sum(heat)").join(" + ")}}]}`;
  expect((await fetch(`${node.url}/config/v1/rules/home`, { method: "POST", body })).status).toBe(202);
  await open(page, node, "alerts");
  const expression = rows(page, "Rules").locator("summary");
  const hiddenHeight = () => expression.evaluate((text) => text.scrollHeight - text.clientHeight);
  await expect(expression).toHaveCSS("-webkit-line-clamp", "3");
  await expect.poll(hiddenHeight).toBeGreaterThan(0);
  await inspect(page, "alerts-long");
  await expression.click();
  await expect.poll(hiddenHeight).toBe(0);
});

test("a node that cannot deliver alerts is not reported as a failing rule", async ({ page, newNode }) => {
  const a = await (await newNode()).start();
  const unreachable = await newNode();
  await (await newNode({ join: a.address, "alertmanager-urls": unreachable.url })).start();
  // Enough groups that each node evaluates some.
  for (const name of range(16)) {
    const body = `{name: g${name}, interval: 1s, rules: [{alert: On${name}, expr: vector(1)}]}`;
    await expect
      .poll(async () => (await fetch(`${a.url}/config/v1/rules/home`, { method: "POST", body })).status)
      .toBe(202);
  }
  await open(page, a, "alerts");
  const main = page.getByRole("main");
  await expect(main).toContainText("Alerts undelivered on all nodes");
  await expect(main).not.toContainText("Rules failing");
  await expect(main).toContainText(/Alert delivery: the node at \S+ cannot deliver alerts/);
  await inspect(page, "alerts-undelivered");
});
