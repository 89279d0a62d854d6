// Reads the query settings from the URL, and evaluates the expressions.

import { type Answer, api } from "../../api/client";
import { type QueryData, seriesOf } from "../../api/prometheus";
import { makeGrid } from "../../charts/grid";
import type { TaggedSeries } from "../../charts/labels";
import { parseDuration } from "../../lib/promql";

export const VIEWS = { graph: "Graph", table: "Table", heatmap: "Heat map" };

/** Default maximum number of series per expression, by view. */
const LIMITS = { graph: 100, table: 50_000, heatmap: 2000 };

export type Settings = ReturnType<typeof readSettings>;

/** Parses the query settings. Invalid values fall back to their defaults. */
export function readSettings(params: URLSearchParams) {
  const text = (name: string) => params.get(name) ?? "";
  const view = Object.hasOwn(VIEWS, text("view")) ? (text("view") as keyof typeof VIEWS) : "graph";
  return {
    view,
    expressions: params.has("expr") ? params.getAll("expr") : [""],
    range: parseDuration(text("range")) ?? 3600,
    end: Date.parse(text("end")) / 1000 || undefined,
    step: parseDuration(text("step")),
    refresh: parseDuration(text("refresh")),
    limit: Number(text("limit")) || LIMITS[view],
  };
}

export interface Outcome {
  answer?: Answer<QueryData>;
  error?: Error;
  /** Whether the result was truncated to `limit` series. */
  isTruncated?: boolean;
}

/** Returns the label of the expression at `index`: A, B, … */
export const letter = (index: number) => (index + 10).toString(36).toUpperCase();

/** Returns the node's time in Unix seconds. A slow browser clock would hide the newest samples. */
export async function nodeTime() {
  // Credentials that are bound to namespaces cannot read the node's status.
  const byQuery = async () =>
    (await api.query({ query: "time()" }, AbortSignal.timeout(10_000))).data.result[0] as number;
  return Math.ceil(
    await api.node().then(
      ({ clock }) => Date.parse(clock.now) / 1000,
      (error) => (error.status === 403 ? byQuery() : Promise.reject(error)),
    ),
  );
}

/** Evaluates all expressions on the same time grid. A failing expression does not affect the others. */
export async function evaluate(
  { expressions, view, range, end, step, limit }: Settings,
  signal: AbortSignal,
) {
  const grid = makeGrid(end ?? (await nodeTime()), range, step);
  async function run(query: string): Promise<Outcome> {
    if (!query.trim()) return {};
    const params = { query, limit, stats: true, explain: true };
    try {
      const answer = await (view === "table"
        ? api.query({ ...params, time: grid.end }, signal)
        : api.queryRange({ ...params, ...grid }, signal));
      const warnings = answer.warnings?.filter((text) => text !== "results truncated due to limit");
      return { answer: { ...answer, warnings }, isTruncated: warnings?.length !== answer.warnings?.length };
    } catch (error) {
      return { error: error as Error };
    }
  }
  const outcomes = await Promise.all(expressions.map(run));
  const series = outcomes.flatMap(({ answer }, index): TaggedSeries[] => {
    const tag = expressions.length > 1 ? letter(index) : undefined;
    return answer ? seriesOf(answer.data).map((one) => ({ ...one, tag })) : [];
  });
  return { grid, outcomes, series };
}
