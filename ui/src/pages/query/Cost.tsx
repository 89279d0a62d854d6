import { type QueryData, seriesOf } from "../../api/prometheus";
import type { ExplainedPart } from "../../api/types";
import { bytes, count, elapsed, several } from "../../lib/format";
import { Bar } from "../../parts/Card";
import { Table } from "../../parts/Table";

function flatten(part: ExplainedPart, depth = 0): (ExplainedPart & { depth: number })[] {
  return [{ ...part, depth }, ...part.parts.flatMap((inner) => flatten(inner, depth + 1))];
}

/** The statistics of a query in one line, which opens to its plan. */
export function Cost({ data }: { data: QueryData }) {
  const { stats, explain } = data;
  if (!stats) return null;
  return (
    <details>
      <summary>
        {count(explain?.series ?? seriesOf(data).length)} series ·{" "}
        {several(stats.samples.totalQueryableSamples, "sample")} read · {elapsed(stats.timings.execTotalTime)}{" "}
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
        It waited {elapsed(stats.timings.execQueueTime)} for its turn, and held at most{" "}
        {several(stats.samples.peakSamples, "sample")}.
      </small>
    </details>
  );
}
