// Tests the controls of the graph and its legend.

import type { Page } from "@playwright/test";
import { shop } from "./support/data";
import type { Node } from "./support/node";
import { button, expect, inspect, open, rows, test } from "./support/test";

const END = "2025-06-02T10:00:00.000Z";

async function openGraph(page: Page, node: Node, expr = "rate(shop_requests_total[5m])", step = "") {
  await node.write(shop(Date.parse(END)));
  await open(page, node, "query", { expr, step, end: END });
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

test("the example of the README fits in a small window", async ({ page, node }) => {
  await page.setViewportSize({ width: 1200, height: 760 });
  const graph = await openGraph(page, node, "sum by (route) (rate(shop_requests_total[5m]))", "30s");
  await graph.hover({ position: { x: 330, y: 30 } });
  await expect(page.getByRole("tooltip")).toBeInViewport({ ratio: 1 });
  await expect(rows(page, "Legend").first()).toBeInViewport({ ratio: 1 });
  if (process.env.SCREENSHOTS) await page.screenshot({ path: "../docs/images/graph.png", fullPage: true });
});
