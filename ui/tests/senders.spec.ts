// Tests what the Send data page tells about refused and silent senders, and its snippets.

import { execSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { bearer, startWithTeams, tokenOf, whileSending } from "./support/teams";
import {
  button,
  expect,
  go,
  inspect,
  open,
  openProblems,
  problemCount,
  problemLine,
  region,
  test,
} from "./support/test";

test("refused and stopped writes are shown to the users of their namespace", async ({ page, newNode }) => {
  const node = await startWithTeams(newNode, { "team-a": {} });
  const send = (path: string, user: string) =>
    fetch(node.url + path, {
      method: "POST",
      headers: { ...bearer(user), "User-Agent": "Prometheus/3.5.0" },
      body: "invalid",
    });
  const verdict = page.locator(".verdict h2");
  const refusals = region(page, "Problems with writes").getByRole("listitem");

  // Stray requests are only listed.
  await node.write(["orders 1"], bearer("admin"));
  await send("/ns/tema-a/api/v1/import/prometheus", "admin");
  await send("/api/v1/write", "ada");
  await page.setExtraHTTPHeaders(bearer("admin"));
  await open(page, node, "start");
  await expect(refusals).toHaveCount(2);
  await expect(refusals.filter({ hasText: "tema-a" })).toContainText("unknown namespace");
  await expect(verdict).toHaveText("Your data has arrived");
  await expect(problemLine(page)).toHaveCount(0);

  // After 20 s, refusals are lasting, and further writes to `team-a` are expected.
  const senders = () =>
    Promise.all([node.write(["orders 2"], bearer("ada")), send("/api/v1/write", "nobody")]);
  await whileSending(senders, async () => {
    await expect(verdict).toHaveText("Writes are refused");
    await expect(refusals.first()).toContainText("critical Writes refused (missing or wrong credentials)");
    await inspect(page, "start-refused");
    await go(page, "Query");
    await expect(problemCount(page)).toHaveText("1 problem");
    await expect((await openProblems(page)).first()).toHaveText(
      /credentials.*Cause.+Prometheus\/3.5.0 at 127.0.0.1 to \/api\/v1\/write.*Fix.*current token/,
    );
    await expect(page.locator(".notice").filter({ hasText: /writes (are )?refused/i })).toHaveCount(1);
    await inspect(page, "query-refused");
    // Fifty requests span 25 s, so the node has certainly begun to expect the writes of `team-a`.
    await expect(problemLine(page)).toContainText(/\b([5-9]\d|\d{3}) requests/);
  });

  await page.setExtraHTTPHeaders(bearer("ada"));
  await page.reload();
  await expect(problemLine(page)).toContainText("Senders silent in team-a", { timeout: 120_000 });
  await go(page, "Send data");
  await expect(verdict).toHaveText("Your data has stopped arriving");
  await expect(refusals).toHaveText([/^warning Senders silent in team-a/, /^info .*invalid request.*team-a/]);
  await inspect(page, "start-silent");
  await node.write(["orders 3"], bearer("ada"));
  await expect(verdict).toHaveText("Your data has arrived");
});

test.describe(() => {
  test.use({ ignoreHTTPSErrors: true });

  test("the snippets of a protected node have a token and its authority", async ({ page, newNode }) => {
    const file = test.info().outputPath("web.yml");
    const run = (command: string) => {
      const env = { PATH: process.env.PATH, SARSEN_BEARER_TOKEN: tokenOf("ada") };
      execSync(command, { cwd: dirname(file), env, stdio: "pipe" });
    };
    run(
      "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=test " +
        "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
    );
    writeFileSync(
      file,
      `tls_server_config: {cert_file: ca.crt, key_file: ca.key}
bearer_tokens: {ada: {token: ${tokenOf("ada")}, roles: [read, write]}}`,
    );
    const url = (await (await newNode({ "web-config-file": file })).start()).url.replace("http", "https");
    await page.setExtraHTTPHeaders(bearer("ada"));
    await page.goto(`${url}/#/start`);

    const snippet = region(page, "Send data").locator("pre");
    await expect(snippet).toContainText(
      `url: ${url}/api/v1/write authorization: {credentials_file: sarsen.token} tls_config: {ca_file: ca.crt}`,
    );
    await button(page, "OpenTelemetry").click();
    await expect(snippet).toContainText(/Authorization: "Bearer .*tls: {ca_file/s);
    await button(page, "Telegraf").click();
    await expect(snippet).toContainText(/Authorization = "Bearer .*tls_ca/s);
    await button(page, "Shell").click();
    await expect(snippet).toContainText("curl");
    run(await snippet.innerText());
    await expect(page.locator(".verdict h2")).toHaveText("Your data has arrived");
  });
});
