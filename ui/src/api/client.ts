// A typed client for the HTTP API.

import type { Metadata, QueryData, RuleGroup } from "./prometheus";
import type * as Api from "./types";

/** The end of a URL that addresses a namespace. */
const IN_NAMESPACE = /\/ns\/([^/]+)\/$/;

/** The node's base URL, including any path prefix, without a trailing slash. This script is served at `BASE/ui/app.js`. */
export const BASE =
  location.origin + new URL("..", import.meta.url).pathname.replace(IN_NAMESPACE, "/").slice(0, -1);

/** The namespace in the page's URL. Without one, the node chooses by the credentials. */
export const NAMESPACE = decodeURIComponent(location.pathname.match(IN_NAMESPACE)?.[1] ?? "");

export const baseOf = (namespace: string) =>
  namespace ? `${BASE}/ns/${encodeURIComponent(namespace)}` : BASE;

/** The base URL for the series of the page's namespace. */
export const DATA_BASE = baseOf(NAMESPACE);

/** Timeout for status requests. Status is served from memory, so a slower node is frozen or unreachable. */
const STATUS_TIMEOUT_MS = 6000;

export interface Answer<T> {
  data: T;
  warnings?: string[];
  infos?: string[];
}

export class ApiError extends Error {
  /** `status` is 0 if no response was received. */
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export type Params = Record<string, string | number | boolean | undefined>;
export type Operation = "add" | "drain" | "heal" | "remove" | "replace" | "rebalance" | "replication-factor";

async function request<T>(path: string, init: RequestInit, base = BASE): Promise<Answer<T>> {
  const noAnswer = () => Promise.reject(new ApiError(0, "The node is not responding."));
  const response = await fetch(`${base}/api/v1/${path}`, init).catch(noAnswer);
  const text = await response.text().catch(noAnswer);
  const body = response.headers.get("Content-Type")?.includes("json") ? JSON.parse(text) : {};
  if (body.status === "success" || response.status === 204) return body;
  throw new ApiError(response.status, body.error ?? `HTTP ${response.status}: ${text.slice(0, 300)}`);
}

function encode(params: Params) {
  const given = Object.entries(params).filter(([, value]) => value !== undefined && value !== "");
  return new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
}

async function status<T>(path: string) {
  return (await request<T>(path, { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) })).data;
}

/** Returns a function for a read endpoint. It accepts partial results, so callers must show the warnings. */
function read<T>(path: string, base = DATA_BASE) {
  return (params: Params, signal: AbortSignal) =>
    request<T>(path, { method: "POST", body: encode({ ...params, partial: true }), signal }, base);
}

async function change<T>(path: string, body?: object) {
  const headers = { "Content-Type": "application/json" };
  return (await request<T>(`admin/${path}`, { method: "POST", headers, body: JSON.stringify(body) })).data;
}

export const api = {
  node: () => status<Api.NodeStatus>("status/node?brief=true&cluster=true"),
  storage: async () => (await status<Api.NodeStatus>("status/node")).storage,
  cluster: () => status<Api.ClusterStatus>("status/cluster"),
  problems: () => status<Api.Problems>("status/problems"),
  senders: () => status<Api.Senders>("status/senders"),
  events: () => status<Api.Events>("status/events"),
  placement: () => status<Api.Placement>("status/placement"),
  queries: () => status<Api.Queries>("status/queries"),
  user: () => status<Api.User>("status/user"),
  /** Makes the browser ask for credentials. It has no timeout, because it waits for the user. */
  signIn: () => request<Api.User>("status/user?sign_in=true", {}),
  flags: () => status<Record<string, string>>("status/flags"),
  jobs: () => status<Api.Job[]>("admin/jobs"),
  namespaces: () => status<Api.Namespace[]>("admin/namespaces"),
  tenancy: () => status<Api.Tenancy>("admin/tenancy"),
  costs: (signal: AbortSignal) => request<Api.NamespaceUsage[]>("status/namespaces", { signal }),
  usage: (namespace: string, signal: AbortSignal) =>
    request<Api.Usage>("status/usage?partial=true&limit=100", { signal }, baseOf(namespace)),

  query: read<QueryData>("query"),
  /** Queries the namespace that holds the nodes' own metrics. */
  queryOwn: read<QueryData>("query", BASE),
  queryRange: read<QueryData>("query_range"),
  rules: (signal: AbortSignal) => request<{ groups: RuleGroup[] }>("rules", { signal }, DATA_BASE),
  rulesIn: (namespace: string, signal: AbortSignal) =>
    request<{ groups: RuleGroup[] }>("rules?exclude_alerts=true", { signal }, baseOf(namespace)),
  format: async (query: string) =>
    (await request<string>("format_query", { method: "POST", body: encode({ query }) }, DATA_BASE)).data,
  metricNames: read<string[]>("label/__name__/values"),
  cardinality: read<Api.Cardinality>("status/cardinality"),
  metadata: (signal: AbortSignal) =>
    request<Record<string, Metadata[]>>("metadata?partial=true", { signal }, DATA_BASE),

  plan: (operation: Operation, body: Partial<Api.OperationRequest>) =>
    change<Api.PlanAnswer>(`cluster/${operation}`, { ...body, dry_run: true }),
  start: (operation: Operation, body: Partial<Api.OperationRequest>) =>
    change<Api.JobAnswer>(`cluster/${operation}`, { ...body, by: "web page" }),
  changeJob: (id: number, step: "pause" | "resume" | "cancel") => change<Api.JobAnswer>(`jobs/${id}/${step}`),
  throttle: (body: Api.Throttle) => change<Api.Throttle>("cluster/throttle", body),
  applyNamespace: (name: string, settings: Partial<Api.Namespace>, dryRun: boolean) =>
    change<Api.NamespaceChanges>(`namespaces?dry_run=${dryRun}`, { [name]: settings }),
  deleteNamespace: (name: string) =>
    request(`admin/namespaces/${encodeURIComponent(name)}?delete_series=true`, { method: "DELETE" }),
  setTenancy: (body: Api.Tenancy) => change<Api.Tenancy>("tenancy", body),
  stopQuery: (id: number) => change<void>(`queries/${id}/stop`),
};
