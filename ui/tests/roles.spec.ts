// Tests who is shown as signed in, and which actions each role is offered.

import { writeFileSync } from "node:fs";
import { SLOW_QUERY } from "./support/data";
import { button, expect, go, inspect, open, region, rows, test } from "./support/test";

const token = "the-token-of-these-tests";
test.use({ httpCredentials: { username: "anything", password: token } });

test("an anonymous reader is offered no changes until signing in as an admin", async ({ page, newNode }) => {
  const file = test.info().outputPath("web.yml");
  writeFileSync(file, `anonymous_roles: [read]\nbearer_tokens: {ops: {token: ${token}, roles: [admin]}}`);
  const node = await (await newNode({ "web-config-file": file })).start();
  const headers = { Authorization: `Bearer ${token}` };
  await node.write(["kept 1"], headers);
  // A job that adds a dead node stays active.
  const spare = await (
    await newNode({ "web-config-file": file, join: node.address, standby: "yes" })
  ).start();
  const body = new URLSearchParams({ node: (await spare.cluster()).me });
  await spare.kill();
  const started = await fetch(`${node.url}/api/v1/admin/cluster/add`, { method: "POST", headers, body });
  expect((await started.json()).error).toBeUndefined();

  await open(page, node, "cluster");
  // The buttons in a table's header only sort it.
  const actions = page.getByRole("main").getByRole("button").and(page.locator(":not(th > *)"));
  await expect(button(page, "Anonymous · read")).toBeVisible();
  await expect(page.getByRole("article")).toHaveCount(2);
  await expect(actions).toHaveCount(0);
  await go(page, "Jobs");
  await expect(region(page, "Job 1")).toBeVisible();
  await expect(region(page, "Moves")).toContainText("Throttle: as configured");
  await expect(actions).toHaveCount(0);
  await go(page, "Namespaces");
  await expect(page.getByLabel("Retention")).toBeDisabled();
  await expect(actions).toHaveCount(0);
  await go(page, "Activity");
  const answer = fetch(`${node.url}/api/v1/query_range`, { method: "POST", body: SLOW_QUERY });
  await expect(rows(page, "Running queries")).toHaveCount(1);
  await expect(button(page, "Stop")).toHaveCount(0);

  await button(page, "Anonymous · read").click();
  await button(page, "Sign in as admin").click();
  await expect(button(page, "ops · admin")).toBeVisible();
  await button(page, "Stop").click();
  expect((await answer).status).toBe(499);
  await button(page, "ops · admin").click();
  await expect(page.getByRole("dialog", { name: "Signed in as ops" })).toContainText(
    "You have the role admin.",
  );
  await inspect(page, "user");
});
