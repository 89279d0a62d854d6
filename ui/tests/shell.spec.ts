// Tests the application shell: first start, node states, proxies and keyboard shortcuts.

import type { Page } from "@playwright/test";
import { execFileSync, execSync } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import type { Node } from "./support/node";
import { button, expect, go, inspect, open, problemLine, region, rows, test } from "./support/test";

test("an empty node shows how to send data, and turns green at the first sample", async ({ page, node }) => {
  await page.goto(node.url);
  const snippet = region(page, "Send data").locator("pre");
  await expect(snippet).toContainText(`url: ${node.url}/api/v1/write`);
  await expect(snippet).toContainText("send_native_histograms: true\n    send_exemplars: true");
  await expect(snippet).not.toContainText(/authorization|tls_config/);
  await expect(page.getByRole("link", { name: "Manual" })).toHaveAttribute(
    "href",
    "https://sarsen.dev/docs/",
  );
  await inspect(page, "start");
  await button(page, "OpenTelemetry").click();
  await expect(snippet).toContainText(`otlphttp:\n    endpoint: ${node.url}\n`);
  await button(page, "Telegraf").click();
  await expect(snippet).toContainText(`urls = ["${node.url}"]`);
  await button(page, "Graphite").click();
  await expect(snippet).toContainText(`Host "${new URL(node.url).hostname}"`);
  await button(page, "Shell").click();
  await expect(page.getByRole("status")).toContainText("Waiting for the first sample");
  execSync(await snippet.innerText(), { stdio: "pipe" });
  await expect(page.locator(".verdict.good")).toContainText("Your data has arrived");
  await page.getByRole("link", { name: "hello_sarsen" }).click();
  await expect(rows(page, "Legend")).toContainText(['hello_sarsen{from="shell"}']);
  await page.goto(node.url);
  await expect(page).toHaveTitle("One node · Query · Sarsen");
  await inspect(page, "query-empty");
});

test("the first page is usable within a second", async ({ page, node }) => {
  const browser = await page.context().newCDPSession(page);
  await browser.send("Performance.enable", { timeDomain: "threadTicks" });
  await open(page, node, "query");
  const usable = await page.waitForFunction(
    () => document.querySelector(".editor")?.shadowRoot && performance.now(),
  );
  const { metrics } = await browser.send("Performance.getMetrics");
  const cpu = metrics.find(({ name }) => name === "TaskDuration")!.value * 1000;
  console.log(
    `usable after ${Math.round(Number(await usable.jsonValue()))} ms, with ${Math.round(cpu)} ms of CPU time`,
  );
  // Bound CPU time, because wall-clock time depends on the machine's load.
  expect(cpu).toBeGreaterThan(0);
  expect(cpu).toBeLessThan(1000);
});

test("the keyboard reaches every page of a node without data", async ({ page, newNode }) => {
  await page.goto((await (await newNode({ "self-scrape-interval": "0" })).start()).url);
  await expect(region(page, "Send data")).toBeVisible();
  const texts = {
    e: "There are no metrics yet",
    y: "Series in the last hour0",
    c: "One node",
    j: "No job is running",
    a: "No query is running",
    n: "Namespace default",
    o: "http_listen",
    q: "Type an expression",
  };
  for (const [key, text] of Object.entries(texts)) {
    await page.keyboard.type(`g${key}`);
    await expect(page.getByRole("main")).toContainText(text);
    await expect(page.getByRole("alert")).toHaveCount(0);
  }
  await page.keyboard.press("Escape");
  await page.keyboard.press("?");
  await expect(page.getByRole("dialog")).toContainText(/manual in \/usr\/share\/doc\/sarsen.*Run the query/);
  await page.keyboard.press("Escape");
  await expect(page.locator("dialog")).toHaveCount(0);
  await page.keyboard.type("/6*7\n");
  await expect(rows(page, "Legend")).toContainText(["42"]);
  await button(page, "Dark").press("Enter");
  await page.reload();
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("the page follows a node that waits for a cluster, is gone, returns and starts", async ({
  page,
  newNode,
}) => {
  const seed = await newNode();
  const node = await newNode({ join: seed.address });
  node.spawn();
  await node.answers("/-/healthy");
  await open(page, node, "cluster");
  await expect(region(page, "This node is waiting for a cluster")).toBeVisible();
  await inspect(page, "waiting");
  await seed.start();
  await expect(region(page, "Safety")).toContainText("2 of 2");

  await node.kill();
  await expect(page.getByRole("alert").first()).toContainText("This node is not responding.");
  await expect(region(page, "Safety").getByRole("heading")).toHaveText("No answer");
  await inspect(page, "gone");
  await node.start();
  await expect(page.getByRole("alert")).toHaveCount(0);

  // Opening a FIFO blocks like a hanging disk, which keeps the node in its starting state.
  await node.kill();
  rmSync(`${node.dir}/identity`);
  execFileSync("mkfifo", [`${node.dir}/identity`]);
  node.spawn();
  await expect(region(page, "This node is starting")).toBeVisible();
});

test("the conditions of the node are on every page", async ({ page, newNode }) => {
  await open(page, await (await newNode({ "limits-disk-free-min": "1000000GiB" })).start(), "query");
  await expect(problemLine(page)).toContainText(/Read only: .*limits.disk_free_min/);
  await expect(page).toHaveTitle(/^Read-only/);
});

test("a phone folds the menu into a header of one row", async ({ page, node }) => {
  await open(page, node, "query");
  await expect(page.getByRole("navigation")).toBeVisible();
  await expect(button(page, "Menu")).toBeHidden();
  await page.setViewportSize({ width: 390, height: 740 });
  await expect(page.getByRole("link", { name: "One node" })).toBeVisible();
  expect((await page.getByRole("banner").boundingBox())!.height).toBeLessThan(60);

  await button(page, "Menu").click();
  await expect(button(page, "Dark")).toBeVisible();
  await inspect(page, "menu");
  await go(page, "Activity");
  await expect(region(page, "Running queries")).toBeVisible();
  await expect(page.getByRole("navigation")).toBeHidden();
});

test("the footer leads to the configuration, which hides secrets", async ({ page, node }) => {
  await page.goto(node.url);
  await page.getByRole("contentinfo").getByRole("link", { name: "Configuration" }).click();
  await expect(region(page, "Configuration")).toContainText(`data_dir${node.dir}`);
  await inspect(page, "configuration");
  await page.getByRole("searchbox").fill("join_token");
  await expect(page.getByRole("definition")).toHaveText(["<redacted>", "none"]);
});

async function worksBehindProxy(page: Page, node: Node, keepsPath: boolean) {
  const outside: string[] = [];
  const proxy = createServer((incoming, outgoing) => {
    const { url = "", method, headers } = incoming;
    if (!url.startsWith("/db/one")) outside.push(url);
    const passed = request(node.url + (keepsPath ? url : url.replace("/db/one", "")), { method, headers });
    passed.on("response", (answer) => answer.pipe(outgoing.writeHead(answer.statusCode!, answer.headers)));
    incoming.pipe(passed).on("error", () => outgoing.destroy());
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  const base = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/db/one`;
  await page.goto(keepsPath ? base : `${base}/`);
  await expect(region(page, "Send data")).toContainText(`${base}/api/v1/write`);
  await node.write(["proxied_metric 1"]);
  await go(page, "Query");
  await page.getByRole("textbox", { name: "Expression A" }).pressSequentially("prox");
  await expect(page.getByRole("option", { name: "proxied_metric" })).toBeVisible();
  expect(outside).toEqual([]);
  proxy.close();
}

test("the page works behind a proxy that keeps its path", async ({ page, newNode }) => {
  await worksBehindProxy(page, await (await newNode({ "http-path-prefix": "/db/one" })).start(), true);
});

test("the page works behind a proxy that removes its path", async ({ page, node }) => {
  await worksBehindProxy(page, node, false);
});

test.describe(() => {
  const token = "the-token-of-this-test";
  test.use({ httpCredentials: { username: "ada", password: token } });

  test("a user is told plainly of 403 when the role is reduced, and of 401 when the token is withdrawn", async ({
    page,
    newNode,
  }) => {
    const file = test.info().outputPath("web.yml");
    const allow = (token: string, role: string) =>
      writeFileSync(file, `bearer_tokens: {ada: {token: ${token}, roles: [${role}]}}`);
    allow(token, "admin");
    await open(page, await (await newNode({ "web-config-file": file })).start(), "cluster");
    await button(page, "Number of copies…").click();
    allow(token, "read");
    await expect(page.locator(".user")).toHaveText("ada · read");
    await page.getByRole("dialog").getByRole("combobox").selectOption("2");
    await expect(page.getByRole("alert")).toContainText(/You are not allowed to do this \(403\).*admin/);
    await expect(button(page, "Start")).toBeDisabled();
    await button(page, "Close").click();
    await button(page, "ada · read").click();
    await expect(page.getByRole("dialog", { name: "Signed in as ada" })).toContainText(
      "You have the role read.",
    );
    await button(page, "Close").click();
    allow("another-token-of-this-test", "read");
    await expect(page).toHaveTitle(/^No access/);
    await expect(page.getByRole("alert").first()).toContainText("You are not signed in (401).");
  });
});
