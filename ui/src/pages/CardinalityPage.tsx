import { useLayoutEffect, useState } from "preact/hooks";
import { api } from "../api/client";
import { useLoad } from "../api/hooks";
import type { Labels } from "../api/prometheus";
import type { Cardinality, MetricCount } from "../api/types";
import { count } from "../lib/format";
import { selector } from "../lib/promql";
import { link, setParams } from "../lib/route";
import { Bar, Card, Figures } from "../parts/Card";
import { Search } from "../parts/controls";
import { Notice, Pending, Warnings } from "../parts/Notice";
import { Table } from "../parts/Table";
import type { PageProps } from "../shell/status";

export function CardinalityPage({ params }: PageProps) {
  const match = params.get("match") ?? "";
  const label = params.get("label") ?? "";
  const [draft, setDraft] = useState(match);
  useLayoutEffect(() => setDraft(match), [match]);
  const counts = useLoad(
    (signal) => api.cardinality({ "match[]": match, label, limit: 100 }, signal),
    [match, label],
  );
  const data = counts.data?.data;

  function submit(event: Event) {
    event.preventDefault();
    if (!setParams({ match: draft.trim() })) counts.reload();
  }

  const byMetric = (metrics: MetricCount[]) =>
    metrics.map((metric) => ({ ...metric, labels: { __name__: metric.name } }));
  return (
    <>
      <Card
        title="Where the series come from"
        aside={(match || label) && <a href={link("cardinality")}>Show all series</a>}
      >
        <form class="row" onSubmit={submit}>
          <Search label='Series selector, such as {job="node"}' value={draft} onInput={setDraft} />
          <button class="primary">Count</button>
        </form>
        <Pending of={counts} />
        <Warnings of={counts.data} />
        {data && <Summary data={data} label={label} />}
      </Card>
      {data && (
        <div class="columns wide">
          <SeriesCounts title="By metric" rows={byMetric(data.metrics)} total={data.series} />
          <LabelCounts data={data} match={match} />
          <SeriesCounts title="Growing since yesterday" rows={byMetric(data.growing)} total={data.series} />
          <SeriesCounts
            title={label ? `By value of ${label}` : "By pair"}
            rows={data.pairs.map((pair) => ({ ...pair, labels: { [pair.name]: pair.value } }))}
            total={data.series}
          />
        </div>
      )}
    </>
  );
}

function Growth({ by }: { by: number }) {
  return by === 0 ? (
    <small>±0</small>
  ) : (
    <span class={`toned ${by > 0 ? "warn" : "good"}`}>
      {by > 0 ? "+" : "−"}
      {count(Math.abs(by))}
    </span>
  );
}

/** Shows the totals, and the effect of dropping the chosen label. The default is the costliest one that is not needed. */
function Summary({ data: { series, series_before, labels }, label }: { data: Cardinality; label: string }) {
  const byCost = labels.toSorted((a, b) => a.series_without - b.series_without);
  const shown = byCost.find(({ name, series_without, is_needed }) =>
    label ? name === label : series_without < series && !is_needed,
  );
  return (
    <>
      <Figures
        of={{
          "Series in the last hour": count(series),
          "Same hour yesterday": count(series_before),
          Change: <Growth by={series - series_before} />,
        }}
      />
      {shown && (
        <Notice tone="info">
          Without label <code>{shown.name}</code>: <strong>{count(shown.series_without)} series</strong>{" "}
          instead of {count(series)}.{shown.is_needed && " Queries need this label."}
        </Notice>
      )}
    </>
  );
}

function SeriesCounts({
  title,
  rows,
  total,
}: {
  title: string;
  rows: (MetricCount & { labels: Labels })[];
  total: number;
}) {
  const growth = (row: MetricCount) => row.series - row.series_before;
  return (
    <Card title={title}>
      <Table
        label={title}
        rows={rows}
        pageSize={10}
        columns={[
          {
            title: "Selector",
            cell: ({ labels }) => (
              <a class="series" href={link("cardinality", { match: selector(labels) })}>
                {selector(labels)}
              </a>
            ),
          },
          {
            title: "Series",
            numeric: true,
            order: (row) => row.series,
            cell: (row) => (
              <>
                {count(row.series)}
                <Bar share={row.series / total} />
              </>
            ),
          },
          { title: "In 24 h", numeric: true, order: growth, cell: (row) => <Growth by={growth(row)} /> },
        ]}
      />
    </Card>
  );
}

function LabelCounts({ data, match }: { data: Cardinality; match: string }) {
  return (
    <Card title="By label">
      <Table
        label="By label"
        rows={data.labels}
        pageSize={10}
        columns={[
          {
            title: "Label",
            cell: ({ name }) => (
              <a class="series" href={link("cardinality", { match, label: name })}>
                {name}
              </a>
            ),
          },
          { title: "Values", numeric: true, order: (row) => row.values, cell: (row) => count(row.values) },
          {
            title: "In 24 h",
            numeric: true,
            order: (row) => row.values - row.values_before,
            cell: (row) => <Growth by={row.values - row.values_before} />,
          },
          {
            title: "Series without it",
            numeric: true,
            order: (row) => row.series_without,
            cell: (row) => (
              <>
                {count(row.series_without)}
                <Bar share={row.series_without / data.series} />
              </>
            ),
          },
        ]}
      />
    </Card>
  );
}
