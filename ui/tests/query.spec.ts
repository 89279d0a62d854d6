import { range, shop } from "./support/data";
import { button, expect, go, inspect, open, rows, test } from "./support/test";

test("a query is typed with completion, explained, shared and found again", async ({ page, node }) => {
  await node.write(shop());
  await open(page, node, "query");
  const editor = page.getByRole("textbox", { name: "Expression A" });
  await editor.pressSequentially("sum by (route) (rate(shop_req");
  await expect(page.getByRole("listbox").getByRole("option").first()).toContainText("shop_requests_total");
  await expect(page.locator(".cm-tooltip-autocomplete-disabled")).toHaveCount(0);
  await editor.press("Tab");
  await editor.pressSequentially("[5m]))\n");
  await expect(editor).toHaveText("sum by (route) (rate(shop_requests_total[5m]))");
  await expect(rows(page, "Legend")).toContainText(["/cart", "/pay", "/search"]);
  await page.getByText(/3 series · [\d,]+ samples read/).click();
  await expect(rows(page, "Plan").nth(1)).toContainText("rate(shop_requests_total[5m])");

  await button(page, "Add expression").click();
  await page.keyboard.type("vector(50)\n");
  await expect(rows(page, "Legend")).toHaveCount(4);
  await go(page, "Jobs");
  await go(page, "Query");
  await page.reload();
  await page.getByText("3 series ·").click();
  await page.getByRole("img", { name: "Graph of 4 series" }).hover();
  await expect(page.getByRole("tooltip")).toBeVisible();
  await inspect(page, "query-graph");

  await button(page, "Table").click();
  await expect(rows(page, "Result").last()).toHaveText("B50");
  await button(page, "Remove Expression A").click();
  await expect(editor).toHaveText("vector(50)");
  await button(page, "History").click();
  await page.getByRole("button", { name: "sum by (route)" }).click();
  await expect(rows(page, "Result")).toHaveCount(3);
  await page.goBack();
  await expect(editor).toHaveText("vector(50)");
});

test("the list of completions covers and hides no typed underscore", async ({ page, node }) => {
  await node.write(shop());
  await open(page, node, "query");
  await page.getByRole("textbox", { name: "Expression A" }).pressSequentially("shop_requests_");
  const typed = page.locator(".cm-completionMatchedText").first();
  await expect(typed).toHaveText("shop_requests_");
  await expect(typed).toHaveCSS("text-decoration-line", "none");
  await expect(typed).toHaveCSS("font-weight", "400");
  const line = (await page.locator(".cm-line").boundingBox())!;
  await expect
    .poll(async () => (await page.getByRole("listbox").boundingBox())!.y)
    .toBeGreaterThan(line.y + line.height + 2);
  await inspect(page, "query-completion");
});

test("time is picked in the browser's zone, shifted and zoomed", async ({ page, node }) => {
  await open(page, node, "query", { expr: "time()", view: "table" });
  await page.getByPlaceholder("now").pressSequentially("2023-11-14 23:13:20\n");
  await expect(rows(page, "Result")).toHaveText(["1700000000"]);
  await button(page, "Earlier").click();
  await expect(rows(page, "Result")).toHaveText(["1699998200"]);
  await button(page, "Graph").click();
  const graph = page.getByRole("img", { name: "Graph" });
  await graph.dragTo(graph, {
    sourcePosition: { x: 400, y: 99 },
    targetPosition: { x: 700, y: 99 },
    steps: 3,
  });
  await expect(page.getByLabel("Range")).toHaveValue(/^1\dm/);
});

test("an error is underlined at its place", async ({ page, node }) => {
  await open(page, node, "query", { expr: 'up +\nup{city="Köln €"} + nosuch(up)' });
  await expect(page.getByRole("alert")).toContainText("unknown function");
  await expect(page.locator(".cm-lintRange-error")).toHaveText("nosuch");
  await inspect(page, "query-error");
});

test("a histogram is drawn as a heat map", async ({ page, node }) => {
  await node.write(shop());
  await open(page, node, "query", { expr: "rate(shop_latency_seconds_bucket[5m])", view: "heatmap" });
  await page.getByRole("img", { name: "Heat map of 8 buckets" }).hover();
  await expect(page.getByRole("tooltip")).toContainText("in the bucket up to 0.1");
  const opacity = (canvas: HTMLCanvasElement) =>
    canvas.getContext("2d")!.getImageData(600, 170, 1, 1).data[3];
  expect(await page.locator("canvas").evaluate(opacity)).toBe(255);
  await inspect(page, "query-heatmap");
});

test("an answer of 10,000 series is sorted, filtered and drawn", async ({ page, node }) => {
  await node.write(range(10_000).map((n) => `many{n="${n}"} ${n} ${Date.now() - 120_000}`));
  await open(page, node, "query", { expr: "many", view: "table" });
  await expect(page.getByText("1–50 of 10,000")).toBeVisible();
  await button(page, "Value").click();
  await expect(rows(page, "Result").first()).toHaveText("many99999999");
  await page.getByLabel("Filter series").fill('"777');
  await expect(rows(page, "Result")).toHaveCount(11);
  await inspect(page, "query-table");
  await button(page, "Graph").click();
  await expect(page.getByRole("img", { name: "Graph of 100 series" })).toBeVisible();
  await expect(page.getByText("10,000 series ·")).toBeVisible();
  await button(page, "Show up to 1,000").click();
  await button(page, "Show up to 10,000").click();
  await expect(page.getByRole("img", { name: "Graph of 10000 series" })).toBeVisible();
});

test("markup in names, labels, help and errors stays text", async ({ page, node }) => {
  const markup = "<img src=x onerror=alert(1)>";
  await node.write([
    `# HELP marked ${markup}`,
    `marked{a="${markup}"} 1`,
    `# HELP "${markup}" help ${markup}`,
    `{"${markup}","${markup}"="${markup}"} 1`,
  ]);
  async function shows(where: string, text = markup) {
    await expect(page.locator(where).first()).toContainText(text);
    await expect(page.locator("img[onerror]")).toHaveCount(0);
  }
  await open(page, node, "query");
  await page.getByRole("textbox", { name: "Expression A" }).pressSequentially('marked{a="');
  await page.keyboard.press("Control+Space");
  await shows("[role=listbox]");
  await open(page, node, "query", { expr: "marked @ end()" });
  await shows("[aria-label=Legend]");
  await page.getByRole("img", { name: "Graph" }).hover();
  await shows("[role=tooltip]");
  await button(page, "Table").click();
  await shows("[aria-label=Result]");
  await open(page, node, "query", { expr: `up{a=~"(${markup}"}` });
  await shows("[role=alert]");
  await open(page, node, "explore", { metric: markup });
  await shows("table[aria-label=Labels]");
  await shows("main", `help ${markup}`);
  await open(page, node, "cardinality", { match: '{job="",__name__!=""}' });
  for (const table of ["By metric", "By label", "By pair"]) await shows(`table[aria-label="${table}"]`);
});

test("characters that reverse text are shown as escapes", async ({ page, node }) => {
  // U+2069 would end the isolation of a `<bdi>`.
  const value = "a\u2069\u202eb";
  await node.write([`# HELP turned ${value}`, `turned{v="${value}"} 1 ${Date.now() - 60_000}`]);
  async function shows(where: string) {
    await expect(page.locator(where).first()).toContainText("a\\u2069\\u202eb");
    await expect(page.locator("body")).not.toContainText(/\p{Bidi_Control}/u);
  }
  await open(page, node, "explore", { metric: "turned" });
  await shows("section[aria-label=turned] > p");
  await shows("[aria-label=Legend]");
  await shows(".chip");
  await page.locator(".chip").click();
  await shows(".editor");
  await button(page, "Table").click();
  await shows("[aria-label=Result]");
  await fetch(`${node.url}/api/v1/query?${new URLSearchParams({ query: `turned{v="${value}"} + 1` })}`);
  await open(page, node, "activity");
  await shows(".query-text:has-text('+ 1')");
});

test("query page formats expressions, takes any range and switches to UTC", async ({ page, node }) => {
  await open(page, node, "query", { expr: "sum(vector(1))by(a)", end: "2026-01-02T03:04:05Z" });
  await page.getByRole("button", { name: "Format" }).click();
  await expect(page.getByLabel("Expression A")).toHaveText("sum by (a) (vector(1))");
  page.once("dialog", (dialog) => dialog.accept("2y"));
  await page.getByLabel("Range").selectOption("other…");
  await expect(page).toHaveURL(/range=2y/);
  await page.getByLabel("UTC", { exact: true }).click();
  await expect(page.getByLabel("Until")).toHaveValue("2026-01-02 03:04:05");
  await inspect(page, "query-utc");
  await page.getByLabel("Until").fill("2026-01-01 12:00:00");
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(/end=2026-01-01T12/);
});
