import { useMemo, useState } from "preact/hooks";
import {
  type Histogram,
  interval,
  labelNames,
  labelValue,
  parseValue,
  pointsOf,
  printValue,
  type Series,
} from "../../api/prometheus";
import type { Grid } from "../../charts/grid";
import type { TaggedSeries } from "../../charts/labels";
import { compact, localTime, TIME_ZONE } from "../../lib/format";
import { selector } from "../../lib/promql";
import { Bar } from "../../parts/Card";
import { matches, Search } from "../../parts/controls";
import { type Column, Table } from "../../parts/Table";
import { download, toCsv, toJson } from "./download";

/** Maximum number of samples listed per series of a range vector. */
const SAMPLES_MAX = 1000;

function Buckets({ of: { count, sum, buckets = [] } }: { of: Histogram }) {
  const highest = Math.max(...buckets.map((bucket) => Number(bucket[3])));
  return (
    <>
      count {count}, sum {sum}
      <div class="samples" tabIndex={0}>
        {buckets.map((bucket) => (
          <div title={interval(bucket)}>
            <small>{interval(bucket, (bound) => compact(parseValue(bound)))}</small> {bucket[3]}
            <Bar share={Number(bucket[3]) / highest} />
          </div>
        ))}
      </div>
    </>
  );
}

function valueCell(series: Series) {
  if (series.value) return series.value[1];
  if (series.histogram) return <Buckets of={series.histogram[1]} />;
  const points = pointsOf(series).reverse();
  const lines = points
    .slice(0, SAMPLES_MAX)
    .map(([seconds, value]) => `${printValue(value)} @ ${localTime(seconds * 1000)}`);
  if (points.length > SAMPLES_MAX) lines.push(`and ${points.length - SAMPLES_MAX} older samples`);
  return (
    <div class="samples" tabIndex={0}>
      {lines.join("\n")}
    </div>
  );
}

function labelColumn(name: string): Column<Series> {
  const text = (series: Series) => labelValue(series, name);
  return {
    id: `label ${name}`,
    title: name === "__name__" ? "Metric" : name,
    cell: (series) => <div class="label">{text(series)}</div>,
    order: name === "le" || name === "quantile" ? (series) => parseValue(text(series)) : text,
  };
}

const EXPRESSION: Column<TaggedSeries> = { title: "Expression", cell: ({ tag }) => <b>{tag}</b> };
const VALUE: Column<Series> = {
  title: "Value",
  numeric: true,
  cell: valueCell,
  order: ({ value, histogram }) => parseValue(value?.[1] ?? histogram?.[1].count ?? "0"),
};

/** The result of instant queries, with a column for each label. */
export function ResultTable({ series, grid }: { series: TaggedSeries[]; grid: Grid }) {
  const [search, setSearch] = useState("");
  const rows = useMemo(
    () => (search ? series.filter(({ metric }) => matches(selector(metric), search)) : series),
    [series, search],
  );
  const labels = useMemo(() => labelNames(rows).map(labelColumn), [rows]);
  return (
    <div class="stack result">
      <div class="row">
        <Search label="Filter series" value={search} onInput={setSearch} />
        <button disabled={rows.length === 0} onClick={() => download("query.csv", toCsv(rows))}>
          Download CSV
        </button>
        <button disabled={rows.length === 0} onClick={() => download("query.json", toJson(rows))}>
          Download JSON
        </button>
      </div>
      <Table
        label="Result"
        rows={rows}
        empty="No series matches at this time."
        columns={[...(series[0]?.tag ? [EXPRESSION] : []), ...labels, VALUE]}
      />
      <small>
        At {localTime(grid.end * 1000)} · {TIME_ZONE}
      </small>
    </div>
  );
}
