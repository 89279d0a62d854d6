// A node with an administrator and two teams, and senders that keep writing to it.

import { expect, test } from "@playwright/test";
import { writeFileSync } from "node:fs";
import type { Flags, Node } from "./node";

export const tokenOf = (name: string) => `the-test-token-of-${name}`;
export const bearer = (name: string) => ({ Authorization: `Bearer ${tokenOf(name)}` });

/** Starts a node with the tokens `admin`, `ada` of `team-a` and `bob` of `team-b`, and with these `namespaces`. */
export async function startWithTeams(newNode: (flags: Flags) => Promise<Node>, namespaces: object) {
  const file = test.info().outputPath("web.yml");
  writeFileSync(
    file,
    `bearer_tokens:
  admin: {token: ${tokenOf("admin")}, roles: [admin]}
  ada: {token: ${tokenOf("ada")}, roles: [read, write], namespaces: [team-a]}
  bob: {token: ${tokenOf("bob")}, roles: [read, write], namespaces: [team-b]}`,
  );
  const node = await (await newNode({ "web-config-file": file })).start();
  const headers = { ...bearer("admin"), "Content-Type": "application/json" };
  const body = JSON.stringify(namespaces);
  const created = await fetch(`${node.url}/api/v1/admin/namespaces`, { method: "POST", headers, body });
  expect((await created.json()).error).toBeUndefined();
  return node;
}

/** Calls `send` twice a second, as a sender does, until `body` has finished. */
export async function whileSending(send: () => Promise<unknown>, body: () => Promise<void>) {
  const requests: Promise<unknown>[] = [];
  const timer = setInterval(() => requests.push(send()), 500);
  try {
    await body();
  } finally {
    clearInterval(timer);
    await Promise.all(requests);
  }
}
