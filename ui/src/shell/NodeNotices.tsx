// Notices about the node that serves the page.

import { BASE } from "../api/client";
import type { Loaded } from "../api/hooks";
import type { NodeStatus } from "../api/types";
import { bytes, capitalize, localTime } from "../lib/format";
import { shellWord } from "../lib/shell";
import { Card } from "../parts/Card";
import { Failure, Notice, Prose } from "../parts/Notice";
import { isAuthError, type Status } from "./status";

/** Tells if the node does not answer, refuses the user, or is not ready. */
export function NodeNotice({ status: { data, error } }: { status: Partial<Loaded<Status>> }) {
  if (error) return isAuthError(error) ? <Failure error={error} /> : <Unreachable last={data} />;
  if (!data?.node || !data.cluster || data.node.state === "ready") return null;
  return (
    <Notice tone="bad" title="This node is not ready.">
      <Prose text={capitalize(data.node.reason)} />
    </Notice>
  );
}

function Unreachable({ last }: { last?: Status }) {
  const others = last?.cluster?.nodes.filter(({ id, health }) => id !== last.node?.node && health === "up");
  return (
    <Notice tone="bad" title="This node is not responding.">
      {last && `Showing data from ${localTime(last.receivedMs)}. `}The page keeps retrying.
      {others?.slice(0, 3).map(({ http_address }) => (
        <>
          {" "}
          <a href={`//${http_address}/${location.hash}`}>Try {http_address}</a>
        </>
      ))}
    </Notice>
  );
}

/** Replaces every page while the node is starting or waiting for a cluster. */
export function StartupCard({ node: { state, reason, progress } }: { node: NodeStatus }) {
  return (
    <div class="narrow">
      <Card title={state === "waiting" ? "This node is waiting for a cluster" : `This node is ${state}`}>
        <p>
          <Prose text={capitalize(progress?.step ?? reason)} />
        </p>
        {progress && progress.total_bytes > 0 && (
          <>
            <progress aria-label="Start" value={progress.done_bytes} max={progress.total_bytes} />
            <small>
              {bytes(progress.done_bytes)} of {bytes(progress.total_bytes)}
            </small>
          </>
        )}
        {state === "waiting" && (
          <p>
            If there is no cluster yet, create one with{" "}
            <code>sarsen cluster create --url {shellWord(BASE)}</code>.
          </p>
        )}
        <small>This page updates automatically when the node is ready.</small>
      </Card>
    </div>
  );
}
