// Polls the node and cluster status for all pages, and derives the health verdict.

import { api, ApiError } from "../api/client";
import { type Loaded, useLoad } from "../api/hooks";
import type { ClusterStatus, NodeStatus, Senders } from "../api/types";
import { capitalize } from "../lib/format";
import type { Tone } from "../parts/Notice";

export const POLL_MS = 1000;

export interface Status {
  node: NodeStatus;
  /** Absent while the node is starting or waiting for a cluster. */
  cluster?: ClusterStatus;
  receivedMs: number;
}

export interface Verdict {
  tone: Tone;
  title: string;
  text: string;
}

export interface PageProps {
  params: URLSearchParams;
  /** Absent for a user who is bound to namespaces. */
  node?: NodeStatus;
  /** The namespace whose series are shown. */
  namespace: string;
  /** Absent while unknown. */
  senders?: Senders;
}

export interface ClusterPageProps extends PageProps {
  node: NodeStatus;
  cluster: ClusterStatus;
  verdict: Verdict;
}

/** Polls the status, unless the user is bound to namespaces and so cannot read it. */
export function useStatus(isBound: boolean) {
  async function load(): Promise<Status | undefined> {
    if (isBound) return undefined;
    const node = await api.node();
    const isOpen = node.state !== "starting" && node.state !== "waiting";
    return { node, cluster: isOpen ? await api.cluster() : undefined, receivedMs: Date.now() };
  }
  return useLoad(load, [isBound], POLL_MS) as Loaded<Status>;
}

/** Returns the refused and silent senders, unless the last request failed or an older node responded. */
export function useSenders(isBound: boolean, status: Loaded<Status>) {
  const bound = useLoad(
    async () => (isBound ? api.senders() : undefined),
    [isBound],
    isBound ? POLL_MS : undefined,
  );
  if (status.error || bound.error) return undefined;
  return bound.data ?? status.data?.cluster?.senders;
}

export const isAuthError = (error: Error) => error instanceof ApiError && [401, 403].includes(error.status);

/** Returns the health verdict. It never reports data as safe based on a stale response. */
export function verdictOf({ data, error }: Loaded<Status>): Verdict {
  if (error) {
    const text = "The state of the cluster is unknown. Other nodes may be working";
    return { tone: "bad", title: isAuthError(error) ? "No access" : "No answer", text };
  }
  if (!data) return { tone: "plain", title: "Connecting", text: "" };
  const { node, cluster } = data;
  if (!cluster) return { tone: "info", title: capitalize(node.state), text: node.reason };
  const tones = { safe: "good", degraded: "warn", unavailable: "bad", unknown: "warn" } as const;
  return {
    // Running a single node is deliberate, so it is not shown as a warning.
    tone: cluster.title === "ONE NODE" ? "info" : tones[cluster.safety],
    title: capitalize(cluster.title.toLowerCase()),
    text: capitalize(cluster.summary),
  };
}
