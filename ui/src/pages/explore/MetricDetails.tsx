import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { Metadata } from "../../api/prometheus";
import { Graph } from "../../charts/Graph";
import { HeatMap } from "../../charts/HeatMap";
import { count } from "../../lib/format";
import { selector } from "../../lib/promql";
import { link } from "../../lib/route";
import { Badge, Card } from "../../parts/Card";
import { Failure, Pending, Warnings } from "../../parts/Notice";
import { Table } from "../../parts/Table";
import { evaluate, readSettings } from "../query/evaluate";

export type Metric = { name: string } & Partial<Metadata>;

const VALUES_LISTED_MAX = 8;

/** Suggests a query for a metric's type. Without metadata, infers the type from the name's suffix. */
function suggest({ name, type }: Metric, labels = {}) {
  const series = selector({ __name__: name, ...labels });
  if (type === "gauge") return { expr: series, view: "graph" };
  if (name.endsWith("_bucket")) return { expr: `sum by (le) (rate(${series}[5m]))`, view: "heatmap" };
  if (type === "counter" || /_(total|count|sum)$/.test(name))
    return { expr: `rate(${series}[5m])`, view: "graph" };
  if (type === "histogram") return { expr: `sum(rate(${series}[5m]))`, view: "heatmap" };
  return { expr: series, view: "graph" };
}

function Preview({ metric }: { metric: Metric }) {
  const query = suggest(metric);
  const settings = readSettings(new URLSearchParams(query));
  const result = useLoad((signal) => evaluate(settings, signal), [settings]);
  const hidden = useState(new Set<string>());
  const { answer, error, isTruncated } = result.data?.outcomes[0] ?? {};
  return (
    <Card title={metric.name} aside={<a href={link("query", query)}>Open in Query</a>}>
      <p class="row">
        {metric.type && <Badge tone="info">{metric.type}</Badge>}
        {metric.unit && <Badge>{metric.unit}</Badge>}
        {metric.help}
      </p>
      <small>
        <code>{query.expr}</code> in the last hour{isTruncated && `, first ${settings.limit} series`}
      </small>
      <Pending of={result} />
      <Failure error={error} />
      <Warnings of={answer} />
      {result.data &&
        answer &&
        (query.view === "heatmap" ? (
          <HeatMap {...result.data} />
        ) : (
          <Graph {...result.data} hidden={hidden} />
        ))}
    </Card>
  );
}

function LabelList({ metric }: { metric: Metric }) {
  const match = selector({ __name__: metric.name });
  const counts = useLoad((signal) => api.cardinality({ "match[]": match, limit: 1000 }, signal), [match]);
  const data = counts.data?.data;
  function values(label: string) {
    const pairs = data?.pairs.filter(({ name }) => name === label).slice(0, VALUES_LISTED_MAX);
    return (
      <div class="row">
        {pairs?.map(({ value }) => (
          <a class="chip" href={link("query", suggest(metric, { [label]: value }))}>
            {value}
          </a>
        ))}
      </div>
    );
  }
  return (
    <Card
      title="Labels"
      aside={data && <a href={link("cardinality", { match })}>{count(data.series)} series</a>}
    >
      <Pending of={counts} />
      <Warnings of={counts.data} />
      {data && (
        <Table
          label="Labels"
          rows={data.labels}
          empty="No labels in the last hour."
          columns={[
            {
              title: "Label",
              cell: ({ name }) => <a href={link("cardinality", { match, label: name })}>{name}</a>,
            },
            { title: "Values", numeric: true, cell: (label) => count(label.values) },
            { title: "Most common", cell: ({ name }) => values(name) },
          ]}
        />
      )}
    </Card>
  );
}

export function MetricDetails({ metric }: { metric: Metric }) {
  return (
    <div class="stack">
      <Preview metric={metric} />
      <LabelList metric={metric} />
    </div>
  );
}
