// Tests the notices about refused and silent senders.

import { writeFileSync } from "node:fs";
import { expect, go, inspect, open, region, test } from "./support/test";

const bearer = (name: string) => ({ Authorization: `Bearer the-test-token-of-${name}` });

test("refused and stopped writes are shown to the users of their namespace", async ({ page, newNode }) => {
  const file = test.info().outputPath("web.yml");
  writeFileSync(
    file,
    `bearer_tokens:
  ops: {token: the-test-token-of-ops, roles: [admin]}
  ada: {token: the-test-token-of-ada, roles: [read, write], namespaces: [team-a]}`,
  );
  const node = await (await newNode({ "web-config-file": file })).start();
  const headers = { ...bearer("ops"), "Content-Type": "application/json" };
  await fetch(`${node.url}/api/v1/admin/namespaces`, { method: "POST", headers, body: '{"team-a":{}}' });
  const send = (path: string, user: string) =>
    fetch(node.url + path, {
      method: "POST",
      headers: { ...bearer(user), "User-Agent": "Prometheus/3.5.0" },
      body: "invalid",
    });
  const verdict = page.locator(".verdict h2");
  const refusals = region(page, "Refused writes").getByRole("article");

  // Stray requests are only listed.
  await node.write(["orders 1"], bearer("ops"));
  await send("/ns/tema-a/api/v1/import/prometheus", "ops");
  await send("/api/v1/write", "ada");
  await page.setExtraHTTPHeaders(bearer("ops"));
  await open(page, node, "start");
  await expect(refusals).toHaveCount(2);
  await expect(refusals.filter({ hasText: "tema-a" })).toContainText("Unknown namespace");
  await expect(verdict).toHaveText("Your data has arrived");

  // After 20 s, refusals are lasting, and further writes to `team-a` are expected.
  for (let second = 0; second < 26; second++) {
    await node.write(["orders 2"], bearer("ada"));
    await send("/api/v1/write", "nobody");
    await page.waitForTimeout(1000);
  }
  await expect(verdict).toHaveText("Writes are refused");
  await expect(refusals.first()).toContainText("Missing or wrong credentialsrecurring");
  await inspect(page, "start-refused");
  await send("/api/v1/write", "nobody");
  await go(page, "Query");
  await expect(page.getByRole("alert")).toHaveText(
    /credentials.*Prometheus\/3.5.0 at 127.0.0.1 to \/api\/v1\/write.*Error.+Fix.*current token/,
  );
  await expect(page.locator(".notice").filter({ hasText: /writes (are )?refused/i })).toHaveCount(1);
  await inspect(page, "query-refused");

  await page.setExtraHTTPHeaders(bearer("ada"));
  await page.reload();
  await expect(page.getByRole("main")).toContainText("no sample has arrived in team-a", { timeout: 120_000 });
  await go(page, "Send data");
  await expect(verdict).toHaveText("Your data has stopped arriving");
  await expect(refusals).toHaveText([/^Invalid request.*team-a/]);
  await inspect(page, "start-silent");
  await node.write(["orders 3"], bearer("ada"));
  await expect(verdict).toHaveText("Your data has arrived");
});
