// Tests the Alerts page.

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
  await expect(rows(page, "Alerts")).toContainText([/^firingHot.*<b>attic<\/b> has 35/]);
  await expect(rows(page, "Rules")).toContainText([/^failingsame.*same labelset/, /^firingHot.*home: heat/]);
  await inspect(page, "alerts");

  await page.getByRole("searchbox").fill("failing");
  await expect(rows(page, "Rules")).toHaveCount(1);
  await page.getByRole("link", { name: "same" }).click();
  await expect(page).toHaveURL(/#\/query\?expr=heat$/);
  await page.goto(`${node.url}/graph?g0.expr=heat+%3E+30&g0.tab=1`);
  await expect(page).toHaveURL(/#\/query\?expr=heat\+%3E\+30$/);
});
