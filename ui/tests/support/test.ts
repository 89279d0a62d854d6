// Playwright fixtures that run real nodes, and the checks that every page must pass.

import { AxeBuilder } from "@axe-core/playwright";
import { test as base, expect, type Locator, type Page } from "@playwright/test";
import { type Flags, Node } from "./node";

export { expect };

interface Fixtures {
  /** Creates a node without starting it. The node is removed after the test. */
  newNode: (flags?: Flags) => Promise<Node>;
  /** One running node without data. */
  node: Node;
}

export const test = base.extend<Fixtures>({
  newNode: async ({}, use, { errors }) => {
    const nodes: Node[] = [];
    await use(async (flags = {}) => {
      const node = await Node.create(flags);
      nodes.push(node);
      return node;
    });
    for (const node of nodes) {
      await node.remove();
      if (errors.length > 0) console.log(`the log of ${node.url} ends with:\n${node.log.slice(-1000)}`);
      expect.soft(node.log, `a panic in the log of ${node.url}`).not.toMatch(/a bug: | panicked at /);
    }
  },
  node: async ({ newNode }, use) => use(await (await newNode()).start()),
  // Every test fails on an uncaught exception, and on anything that the content security policy blocks.
  page: async ({ page }, use) => {
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(String(error.stack)));
    page.on("console", (line) => /Content.Security.Policy/i.test(line.text()) && problems.push(line.text()));
    await use(page);
    expect(problems).toEqual([]);
  },
});

export const button = (within: Page | Locator, name: string) =>
  within.getByRole("button", { name, exact: true });
export const region = (page: Page, name: string) => page.getByRole("region", { name });
export const problemLine = (page: Page) => page.getByRole("region", { name: "Problems", exact: true });
export const rows = (page: Page, name: string) => page.getByRole("table", { name }).locator("tbody tr");
export const go = (page: Page, name: string) => page.getByRole("navigation").getByText(name).click();
export const open = (page: Page, node: Node, path: string, params: Record<string, string> = {}) =>
  page.goto(`${node.url}/#/${path}?${new URLSearchParams(params)}`);

/** Checks accessibility in both themes, and that a narrow window does not scroll horizontally. Saves screenshots if SCREENSHOTS is set. */
export async function inspect(page: Page, name: string) {
  async function save(variant: string) {
    if (process.env.SCREENSHOTS)
      await page.screenshot({ path: `artifacts/screenshots/${name}-${variant}.png`, fullPage: true });
  }
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await expect(page.locator("html")).toHaveCSS("color-scheme", colorScheme);
    await save(colorScheme);
    const axe = new AxeBuilder({ page })
      .setLegacyMode()
      .options({ preload: false, resultTypes: ["violations"] });
    const { violations } = await (colorScheme === "dark" ? axe.withRules("color-contrast") : axe).analyze();
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    expect
      .soft(
        serious.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
        `${name}, ${colorScheme}`,
      )
      .toEqual([]);
  }
  const wide = page.viewportSize()!;
  await page.mouse.move(0, 0);
  await page.setViewportSize({ width: 380, height: 800 });
  await expect.poll(() => page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(380);
  await save("narrow");
  await page.setViewportSize(wide);
}

export const problemCount = (page: Page) => problemLine(page).locator("summary > strong");

/** Opens the line of problems with the keyboard, and returns its entries. */
export async function openProblems(page: Page) {
  await problemLine(page).locator("summary").first().press("Enter");
  return problemLine(page).getByRole("listitem");
}

/** Opens a folded card. */
export const unfold = (page: Page, name: string) => region(page, name).getByRole("heading").click();
