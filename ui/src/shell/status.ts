// Polls the status for all pages, and derives the health verdict.

import { api, ApiError } from "../api/client";
import { type Loaded, useLoad } from "../api/hooks";
import { olderProblems } from "../api/olderProblems";
import type { ClusterStatus, Member, NodeStatus, Problem, Problems, User } from "../api/types";
import { capitalize, plural } from "../lib/format";
import type { Tone } from "../parts/Notice";
import { isCurrent, toneOf } from "../parts/ProblemList";

export const POLL_MS = 1000;

export interface Status extends Problems {
  /** Absent for a user who is bound to namespaces. */
  node?: NodeStatus;
  /** Also absent while the node is starting or waiting for a cluster. */
  cluster?: ClusterStatus;
  receivedMs: number;
}

export interface Verdict {
  tone: Tone;
  /** Empty if the node does not tell this user. */
  title: string;
  text: string;
}

export interface PageProps {
  params: URLSearchParams;
  /** Absent for a user who is bound to namespaces. */
  node?: NodeStatus;
  /** The nodes of the cluster. Absent like `node`. */
  members?: Member[];
  /** Absent while unknown. */
  user?: User;
  /** The namespace whose series are shown. */
  namespace: string;
  /** The problems that the user may see, most severe first. Absent while unknown. */
  problems?: Problem[];
}

export interface ClusterPageProps extends PageProps {
  node: NodeStatus;
  cluster: ClusterStatus;
  verdict: Verdict;
}

async function loadClusterStatus() {
  const node = await api.node();
  const isOpen = node.state !== "starting" && node.state !== "waiting";
  // An older node needs a second request.
  const cluster = isOpen ? (node.clusterStatus ?? (await api.cluster())) : undefined;
  const problems = cluster?.problems ?? olderProblems(cluster?.senders, node, cluster?.notices);
  return { node, cluster, problems, safety: cluster?.safety ?? "unknown", title: cluster?.title ?? "" };
}

async function loadTeamStatus(): Promise<Problems> {
  try {
    return await api.problems();
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 404)) throw error;
    return { safety: "unknown", title: "", problems: olderProblems(await api.senders()) };
  }
}

/** Polls the status of the cluster, or only the problems of a user who is bound to namespaces. */
export function useStatus(isBound: boolean): Loaded<Status> {
  const load = isBound ? loadTeamStatus : loadClusterStatus;
  return useLoad(async () => ({ ...(await load()), receivedMs: Date.now() }), [isBound], POLL_MS);
}

export const isAuthError = (error: Error) => error instanceof ApiError && [401, 403].includes(error.status);

/** Returns the verdict on the safety of the data. It never reports data as safe based on a stale response. */
export function verdictOf({ data, error }: Partial<Loaded<Status>>): Verdict {
  if (error) {
    const text = "The state of the cluster is unknown. Other nodes may be working";
    return { tone: "bad", title: isAuthError(error) ? "No access" : "No answer", text };
  }
  if (!data) return { tone: "plain", title: "Connecting", text: "" };
  const { node, cluster, safety, title } = data;
  if (node && !cluster) return { tone: "info", title: capitalize(node.state), text: node.reason };
  const tones = { safe: "good", degraded: "warn", unavailable: "bad", unknown: "warn" } as const;
  return {
    // Running a single node is deliberate, so it is not shown as a warning.
    tone: title === "ONE NODE" ? "info" : tones[safety],
    title: capitalize(title.toLowerCase()),
    text: capitalize(cluster?.summary ?? ""),
  };
}

/** Returns the header's badge: the verdict and the number of problems, in the tone of the worse of the two. */
export function badgeOf(status: Partial<Loaded<Status>>) {
  const { tone, title } = verdictOf(status);
  const current = (!status.error && status.data?.problems.filter(isCurrent)) || [];
  const [worst] = current;
  if (!worst) return { tone, text: title, hasProblems: false };
  return {
    tone: tone === "bad" ? tone : toneOf(worst),
    text: [title, plural(current.length, "problem")].filter(Boolean).join(" · "),
    hasProblems: true,
  };
}
