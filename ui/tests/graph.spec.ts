// Tests the controls of the graph and its legend.

import type { Page } from "@playwright/test";
import { range, shop } from "./support/data";
import type { Node } from "./support/node";
import { button, expect, inspect, open, rows, test } from "./support/test";

const END = "2025-06-02T10:00:00.000Z";

async function openGraph(page: Page, node: Node, expr = "rate(shop_requests_total[5m])") {
  await node.write(shop(Date.parse(END)));
  await open(page, node, "query", { expr, end: END });
  return page.getByRole("img", { name: "Graph" });
}

test("the graph fills the window, and its legend is readable in a narrow one", async ({ page, node }) => {
  const graph = await openGraph(page, node);
  const height = async () => (await graph.locator("canvas").boundingBox())!.height;
  await expect(rows(page, "Legend").first()).toBeInViewport();
  await expect.poll(height).toBeGreaterThan(400);
  const before = await height();
  await page.setViewportSize({ width: 1360, height: 1260 });
  await expect.poll(height).toBeCloseTo(before + 400, -1);
  await page.setViewportSize({ width: 1366, height: 768 });
  await expect.poll(height).toBe(460);

  await page.setViewportSize({ width: 390, height: 400 });
  await expect.poll(height).toBe(280);
  const name = (await rows(page, "Legend").first().getByRole("button").boundingBox())!;
  expect(name.width).toBeGreaterThan(280);
  expect(name.height, "the name fits on one line").toBeLessThan(30);
});

test("the legend lists shared labels once, and selects several series", async ({ page, node }) => {
  const graph = await openGraph(page, node, 'shop_requests_total{pod="web-0"}');
  const shows = (count: number) => expect(graph).toHaveAccessibleName(`Graph of ${count} series`);
  const name = (route: string) => button(page, `{route="/${route}"}`);
  await expect(page.locator(".shared")).toHaveText(
    'All series: shop_requests_total{job="shop", pod="web-0"}',
  );
  await name("cart").click();
  await shows(1);
  await name("pay").click({ modifiers: ["Control"] });
  await shows(2);
  await expect(page.getByRole("checkbox", { name: "/search" })).not.toBeChecked();
  await inspect(page, "query-selection");
  await page.getByRole("checkbox", { name: "/cart" }).uncheck();
  await shows(1);
  await name("pay").click();
  await shows(3);
  await page.getByRole("checkbox", { name: "/pay" }).uncheck();
  await shows(2);
  await page.getByLabel("Range").selectOption("15m");
  await expect(page.locator(".caption")).toContainText("step 4s");
  await shows(2);
  await button(page, "Show all series").click();
  await shows(3);
});

test("the legend scrolls through all series, without pages", async ({ page, node }) => {
  await node.write(range(250).map((n) => `many{n="${1000 + n}"} ${n} ${Date.parse(END)}`));
  await open(page, node, "query", { expr: "many", end: END, limit: "1000" });
  const legend = page.locator(".scrolls", { has: page.getByRole("table", { name: "Legend" }) });
  expect((await legend.boundingBox())!.height).toBeLessThan(400);
  await expect(button(page, "Next")).toHaveCount(0);
  await expect(async () => {
    await legend.press("End");
    await expect(button(page, '{n="1249"}')).toBeInViewport({ timeout: 1000 });
  }).toPass();
  await expect(rows(page, "Legend")).toHaveCount(250);
  await button(page, "Max").click();
  await expect(rows(page, "Legend").first()).toContainText("1249");
  await expect(rows(page, "Legend").first()).toBeInViewport();
  await inspect(page, "query-legend");
});

test("the line under the pointer or its legend entry is highlighted", async ({ page, node }) => {
  const graph = await openGraph(page, node, "sum by (route) (rate(shop_requests_total[5m]))");
  const highlight = page.locator(".highlight");
  const colorOf = (route: string) =>
    page.getByRole("checkbox", { name: route }).evaluate((box) => getComputedStyle(box).accentColor);
  await button(page, '{route="/pay"}').hover();
  await expect(highlight).toHaveCSS("stroke", await colorOf("/pay"));
  await graph.hover({ position: { x: 800, y: 30 } });
  await expect(page.getByRole("tooltip")).toContainText("/search");
  await expect(highlight).toHaveCSS("stroke", await colorOf("/search"));
  await page.mouse.move(0, 0);
  await expect(highlight).toHaveCount(0);
});

test("a double click undoes all zooms, and the caption names the times", async ({ page, node }) => {
  const graph = await openGraph(page, node);
  const caption = page.locator(".caption small");
  const whole = "From 2025-06-02 11:00:00 to 2025-06-02 12:00:00 · Europe/Berlin · step 15s";
  async function zoom(step: string) {
    await graph.dragTo(graph, {
      sourcePosition: { x: 400, y: 99 },
      targetPosition: { x: 700, y: 99 },
      steps: 3,
    });
    await expect(caption).toContainText(`step ${step}`);
  }
  await expect(caption).toHaveText(whole);
  await zoom("4s");
  await zoom("1s");
  await page.reload();
  await graph.dblclick();
  await expect(caption).toHaveText(whole);
  await zoom("4s");
  await button(page, "Reset zoom").click();
  await expect(caption).toHaveText(whole);
  await zoom("4s");
  await page.getByLabel("Range").selectOption("3h");
  await expect(caption).toContainText("step 45s");
  await expect(button(page, "Reset zoom")).toBeHidden();
});

test("a stacked graph is kept in the URL, and its tooltip has the value of the area under the pointer", async ({
  page,
  node,
}) => {
  await open(page, node, "query", {
    expr: 'label_replace(vector(10), "n", "low", "", "") or label_replace(vector(30), "n", "top", "", "")',
  });
  await page.getByRole("checkbox", { name: "Stacked" }).check();
  await expect(page).toHaveURL(/&stacked=1$/);
  await page.reload();
  const area = page.getByRole("img", { name: "Stacked graph of 2 series" }).locator(".u-over");
  const { height } = (await area.boundingBox())!;
  // The axis ends a little above 40, so the second position is just above the lower area.
  for (const [share, text] of [
    [0.1, '10{n="low"}'],
    [0.3, '30{n="top"}'],
  ] as const) {
    await area.hover({ position: { x: 300, y: height * (1 - share) } });
    await expect(page.getByRole("tooltip")).toContainText(text);
  }
  await inspect(page, "query-stacked");
  await page.getByRole("checkbox", { name: "Stacked" }).uncheck();
  await expect(page.getByRole("img", { name: "Graph of 2 series", exact: true })).toBeVisible();
});

test("a phone folds the controls, so that the whole graph is on the first screen", async ({ page, node }) => {
  const graph = await openGraph(page, node);
  await expect(button(page, "Format")).toBeVisible();
  await expect(button(page, "Options")).toBeHidden();
  await page.setViewportSize({ width: 390, height: 740 });
  await expect(graph).toBeInViewport({ ratio: 1 });
  await expect(page.getByLabel("Range")).toBeVisible();
  await expect(page.getByLabel("Step")).toBeHidden();
  await button(page, "Options").click();
  await expect(button(page, "Format")).toBeVisible();
  await page.getByLabel("Step").selectOption("1m");
  await expect(page.locator(".caption")).toContainText("step 1m");
});
