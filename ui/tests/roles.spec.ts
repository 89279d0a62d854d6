// Tests who is shown as signed in, and which actions each role is offered.

import { writeFileSync } from "node:fs";
import { button, expect, go, inspect, open, region, rows, test } from "./support/test";
import { SLOW_QUERY } from "./support/data";

const token = "the-token-of-these-tests";
test.use({ httpCredentials: { username: "anything", password: token } });

test("an anonymous reader is offered no changes until signing in as an admin", async ({ page, newNode }) => {
  const file = test.info().outputPath("web.yml");
  writeFileSync(file, `anonymous_roles: [read]\nbearer_tokens: {ops: {token: ${token}, roles: [admin]}}`);
  const node = await (await newNode({ "web-config-file": file })).start();
  const other = await (await newNode({ "web-config-file": file, join: node.address })).start();
  await expect.poll(async () => (await node.cluster()).nodes.filter(({ shards }) => shards).length).toBe(2);
  await expect.poll(async () => (await node.cluster()).jobs.every((job) => job.finished_ms)).toBe(true);
  // A replacement that is down keeps its job running.
  const spare = await (
    await newNode({ "web-config-file": file, join: node.address, standby: "yes" })
  ).start();
  const body = new URLSearchParams({ old: (await other.cluster()).me, new: (await spare.cluster()).me });
  const headers = { Authorization: `Bearer ${token}` };
  const admin = (path: string, body?: URLSearchParams) =>
    fetch(`${node.url}/api/v1/admin/${path}`, { method: "POST", headers, body });
  await node.write(["kept 1"], headers);
  await spare.kill();
  const started = await (await admin("cluster/replace", body)).json();
  expect(started).toMatchObject({ status: "success" });
  expect((await admin(`jobs/${started.data.job.id}/pause`)).status).toBe(200);

  await open(page, node, "cluster");
  const actions = page.getByRole("main").getByRole("button");
  await expect(button(page, "Anonymous · read")).toBeVisible();
  await expect(page.getByRole("article")).toHaveCount(3);
  await expect(actions).toHaveCount(0);
  await go(page, "Jobs");
  await expect(region(page, "replace")).toBeVisible();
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
