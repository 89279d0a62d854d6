import { expect } from "@playwright/test";
import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import type { ClusterStatus } from "../../src/api/types";

export type Flags = Record<string, string>;

/** Returns an address with a free port below the ephemeral range, so that the port is still free when a node restarts. */
async function freeAddress(): Promise<string> {
  const port = randomInt(10_000, 30_000);
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
  } catch {
    return freeAddress();
  }
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}

/** A real Sarsen process on a temporary directory. */
export class Node {
  readonly dir = mkdtempSync(join(tmpdir(), "sarsen-ui-"));
  log = "";
  private child?: ChildProcess;
  private exited?: Promise<unknown>;

  private constructor(
    readonly url: string,
    readonly address: string,
    private flags: Flags,
  ) {}

  static async create(flags: Flags) {
    return new Node(`http://${await freeAddress()}`, await freeAddress(), flags);
  }

  spawn() {
    const flags = {
      "data-dir": this.dir,
      "http-listen": new URL(this.url).host,
      "cluster-listen": this.address,
      "join-token": "a-token-for-these-tests-only",
      "limits-disk-free-min": "1MiB",
      ...this.flags,
    };
    const words = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const binary = resolve(process.env.SARSEN_BIN ?? "../target/debug/sarsen");
    this.child = spawn(binary, ["server", ...words], {
      cwd: this.dir,
      env: {},
      stdio: ["ignore", "ignore", "pipe"],
    });
    this.child.stderr?.on("data", (text) => (this.log += text));
    this.exited = once(this.child, "exit");
  }

  async answers(path: string) {
    await expect.poll(() => fetch(this.url + path).then(({ status }) => status, String)).toBe(200);
  }

  async start() {
    this.spawn();
    await this.answers("/-/ready");
    return this;
  }

  async kill() {
    this.child?.kill("SIGKILL");
    await this.exited;
  }

  async remove() {
    await this.kill();
    rmSync(this.dir, { recursive: true });
  }

  async cluster(): Promise<ClusterStatus> {
    return (await (await fetch(`${this.url}/api/v1/status/cluster`)).json()).data;
  }

  /** Returns the shortened node id that the page displays. */
  async name() {
    return (await this.cluster()).me.slice(0, 8);
  }

  /** Writes lines in the Prometheus text format. Retries until it succeeds, like a real sender. */
  async write(lines: string[], headers = {}) {
    const request = { method: "POST", headers, body: lines.join("\n") + "\n" };
    await expect
      .poll(async () => (await fetch(`${this.url}/api/v1/import/prometheus`, request)).text())
      .toBe("");
  }
}
