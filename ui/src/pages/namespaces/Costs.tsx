// The costs of all namespaces, and of the metrics and labels of one.

import { type Answer, api } from "../../api/client";
import { type Loaded, useLoad } from "../../api/hooks";
import type { LabelUsage, MetricUsage, NamespaceUsage } from "../../api/types";
import { bytes, count, elapsed, plural } from "../../lib/format";
import { link } from "../../lib/route";
import { Card } from "../../parts/Card";
import { Pending, Warnings } from "../../parts/Notice";
import { type Column, Table } from "../../parts/Table";
import { RollupSuggestions } from "./Rollups";

function figure<Row>(title: string, order: (row: Row) => number, print = count): Column<Row> {
  return { title, numeric: true, order, cell: (row) => print(order(row)) };
}

const named = (title: string): Column<{ name: string }> => ({
  title,
  order: ({ name }) => name,
  cell: ({ name }) => <span class="series">{name}</span>,
});
const SERIES = figure<{ series: number }>("Series", (row) => row.series);
const SIZE = figure<{ bytes: number }>("Size", (row) => row.bytes, bytes);
const QUERY_TIME = figure<{ query_seconds: number }>("Query time", (row) => row.query_seconds, elapsed);
const COLD_SIZE = figure<NamespaceUsage>("Of which cold", (row) => row.cold_bytes, bytes);
const COLD_READS = [
  figure<NamespaceUsage>("Cold requests", (row) => row.cold_requests),
  figure<NamespaceUsage>("Cold reads", (row) => row.cold_read_bytes, bytes),
];

export function Costs({ costs }: { costs: Loaded<Answer<NamespaceUsage[]>> }) {
  const hasCold = costs.data?.data.some((row) => row.cold_bytes > 0 || row.cold_requests > 0);
  return (
    <Card title="Costs" aside={<small>Of one copy; requests are counted since each node started</small>}>
      <Pending of={costs} />
      <Warnings of={costs.data} />
      {costs.data && (
        <Table<NamespaceUsage>
          label="Costs"
          rows={costs.data.data}
          pageSize={10}
          columns={[
            { ...named("Namespace"), cell: ({ name }) => <a href={link("namespaces", { name })}>{name}</a> },
            {
              ...figure("Active series", (row: NamespaceUsage) => row.active_series),
              cell: (row) =>
                count(row.active_series) + (row.series_max ? ` of ${count(row.series_max)}` : ""),
            },
            SIZE,
            ...(hasCold ? [COLD_SIZE] : []),
            figure("Samples", (row) => row.samples),
            figure("Rejected", (row) => row.rejected_samples),
            figure("Throttled", (row) => row.refused_requests),
            figure("Queries", (row) => row.queries),
            QUERY_TIME,
            ...(hasCold ? COLD_READS : []),
          ]}
        />
      )}
    </Card>
  );
}

export function MetricCosts({ name }: { name: string }) {
  const usage = useLoad((signal) => api.usage(name, signal), [name]);
  if (!usage.data) return <Pending of={usage} />;
  const { metrics, labels, unread, rollups } = usage.data.data;
  return (
    <>
      <Warnings of={usage.data} />
      <Card title={`Largest metrics of ${name}`} isFolded>
        <Table<MetricUsage>
          label="Largest metrics"
          rows={metrics}
          pageSize={10}
          columns={[named("Metric"), SERIES, SIZE, QUERY_TIME]}
        />
      </Card>
      <Card title={`Largest labels of ${name}`} isFolded>
        <Table<LabelUsage>
          label="Largest labels"
          rows={labels}
          pageSize={10}
          columns={[named("Label"), SERIES, figure("Values", (row) => row.values), SIZE, QUERY_TIME]}
        />
      </Card>
      {rollups.length > 0 && <RollupSuggestions name={name} suggestions={rollups} />}
      {unread && (
        <Card
          title={`Unread metrics of ${name}`}
          isFolded
          aside={
            <small>
              {plural(unread.count, "metric")} of {bytes(unread.bytes)}, not read for{" "}
              {elapsed(unread.seconds)}
            </small>
          }
        >
          <Table<MetricUsage>
            label="Unread metrics"
            rows={unread.metrics}
            pageSize={10}
            columns={[named("Metric"), SERIES, SIZE]}
          />
        </Card>
      )}
    </>
  );
}
