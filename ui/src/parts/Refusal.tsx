// Describes refused writes.

import type { Refusal, RefusalCause } from "../api/types";
import { describeClient } from "../lib/clients";
import { Prose } from "./Notice";

const CAUSES: Record<RefusalCause, string> = {
  credentials: "missing or wrong credentials",
  tls: "request without TLS",
  handshake: "failed TLS handshake",
  route: "wrong URL",
  namespace: "unknown namespace",
  format: "invalid request",
  limit: "limit exceeded",
  samples: "rejected samples",
  throttled: "they have to wait",
  unknown: "unknown cause",
};

export const causeOf = ({ cause }: Refusal) => CAUSES[cause] ?? cause;

/** Returns whether senders keep losing whole requests, which raises the condition `writes_refused`. */
export const dropsRequests = ({ lasting, cause }: Refusal) =>
  lasting && cause !== "handshake" && cause !== "samples";

export function RefusalDetails({ refusal: { senders, route, namespace, error, fix } }: { refusal: Refusal }) {
  return (
    <dl class="refusal">
      <dt>{senders.length > 1 ? "Senders" : "Sender"}</dt>
      <dd>
        {senders.map(describeClient).join(", ")} to <code>{route}</code>
        {namespace && (
          <>
            {" "}
            in <code>{namespace}</code>
          </>
        )}
      </dd>
      <dt>Error</dt>
      <dd>
        <Prose text={error} />
      </dd>
      <dt>Fix</dt>
      <dd>
        <Prose text={fix} />
      </dd>
    </dl>
  );
}
