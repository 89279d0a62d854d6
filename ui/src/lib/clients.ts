import type { Client } from "../api/types";

/** Describes a sender, or the source of a query. */
export function describeClient({ agent, forwarded_for, address, user, dashboard, blocked }: Client) {
  const parts = [
    agent ?? "a client",
    address && `at ${forwarded_for ? `${forwarded_for} via ${address}` : address}`,
    user && `as ${user}`,
    blocked && "(blocked: it repeats the request, and its later samples wait)",
    dashboard && `· Grafana dashboard ${dashboard}`,
  ];
  return parts.filter(Boolean).join(" ");
}
