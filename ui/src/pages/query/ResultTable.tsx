import { useMemo, useState } from "preact/hooks";
import { type Histogram, parseValue, type Series } from "../../api/prometheus";
import type { TaggedSeries } from "../../charts/Graph";
import { localTime } from "../../lib/format";
import { selector } from "../../lib/promql";
import { matches, Search } from "../../parts/controls";
import { SeriesName } from "../../parts/SeriesName";
import { Table } from "../../parts/Table";

/** Maximum number of samples listed per series of a range vector. */
const SAMPLES_MAX = 1000;

const print = (value: string | Histogram) =>
  typeof value === "string" ? value : `count ${value.count}, sum ${value.sum}`;

function valueCell({ value, histogram, values = [], histograms = [] }: Series) {
  const single = value ?? histogram;
  if (single) return print(single[1]);
  const points = [...values, ...histograms].sort((a, b) => b[0] - a[0]);
  const lines = points
    .slice(0, SAMPLES_MAX)
    .map(([seconds, value]) => `${print(value)} @ ${localTime(seconds * 1000)}`);
  if (points.length > SAMPLES_MAX) lines.push(`and ${points.length - SAMPLES_MAX} older samples`);
  return (
    <div class="samples" tabIndex={0}>
      {lines.join("\n")}
    </div>
  );
}

export function ResultTable({ series }: { series: TaggedSeries[] }) {
  const [search, setSearch] = useState("");
  const rows = useMemo(
    () => (search ? series.filter(({ metric }) => matches(selector(metric), search)) : series),
    [series, search],
  );
  return (
    <>
      <Search label="Filter series" value={search} onInput={setSearch} />
      <Table
        label="Result"
        rows={rows}
        empty="No series matches at this time."
        columns={[
          {
            title: "Series",
            cell: ({ tag, metric }) => (
              <>
                {tag && <b>{tag} </b>}
                <SeriesName labels={metric} />
              </>
            ),
          },
          {
            title: "Value",
            numeric: true,
            cell: valueCell,
            order: ({ value }) => parseValue(value?.[1] ?? "0"),
          },
        ]}
      />
    </>
  );
}
