import { type QueryData, seriesOf } from "../../api/prometheus";
import type { ExplainedPart } from "../../api/types";
import { bytes, count, elapsed, plural } from "../../lib/format";
import { Bar } from "../../parts/Card";
import { Table } from "../../parts/Table";

function flatten(part: ExplainedPart, depth = 0): (ExplainedPart & { depth: number })[] {
  return [{ ...part, depth }, ...part.parts.flatMap((inner) => flatten(inner, depth + 1))];
}

/** A one-line summary of a query's statistics, which expands to show its plan. */
export function Cost({ data }: { data: QueryData }) {
  const { stats, explain } = data;
  if (!stats) return null;
  return (
    <details>
      <summary>
        {count(explain?.series ?? seriesOf(data).length)} series ·{" "}
        {plural(stats.samples.totalQueryableSamples, "sample")} read · {elapsed(stats.timings.execTotalTime)}{" "}
        · Plan
      </summary>
      {explain && (
        <Table
          label="Plan"
          rows={flatten(explain)}
          columns={[
            {
              title: "Part",
              cell: (part) => (
                <div class="series" style={{ paddingLeft: `${part.depth}rem` }}>
                  {part.expr}
                </div>
              ),
            },
            {
              title: "Time",
              numeric: true,
              cell: (part) => (
                <>
                  {elapsed(part.seconds)}
                  <Bar share={part.seconds / explain.seconds} />
                </>
              ),
            },
            { title: "Series", numeric: true, cell: (part) => count(part.series) },
            { title: "Samples", numeric: true, cell: (part) => count(part.samples) },
            { title: "Memory", numeric: true, cell: (part) => bytes(part.bytes) },
          ]}
        />
      )}
      <small>
        The query was queued for {elapsed(stats.timings.execQueueTime)}, and held at most{" "}
        {plural(stats.samples.peakSamples, "sample")}.
        {explain?.cold_requests
          ? ` This node read ${bytes(explain.cold_bytes ?? 0)} from the cold tier in ${plural(explain.cold_requests, "request")}.`
          : null}
      </small>
    </details>
  );
}
