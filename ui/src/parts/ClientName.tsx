import type { Client } from "../api/types";

/** Describes a sender, or the source of a query. */
export function ClientName({ agent, forwarded_for, address, user, dashboard, blocked }: Client) {
  const part = (prefix: string, text: string | null) =>
    text && (
      <>
        {prefix} <bdi>{text}</bdi>
      </>
    );
  return (
    <>
      <bdi>{agent ?? "a client"}</bdi>
      {part(" at", forwarded_for)}
      {part(forwarded_for ? " via" : " at", address)}
      {part(" as", user)}
      {blocked && " (blocked: it repeats the request, and its later samples wait)"}
      {part(" · Grafana dashboard", dashboard)}
    </>
  );
}
