import { useMemo, useState } from "preact/hooks";
import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { Metadata } from "../../api/prometheus";
import { count } from "../../lib/format";
import { link } from "../../lib/route";
import { Card } from "../../parts/Card";
import { matches, Search } from "../../parts/controls";
import { Pending, Warnings } from "../../parts/Notice";
import type { PageProps } from "../../shell/status";
import { type Metric, MetricDetails } from "./MetricDetails";

/** Maximum number of metrics listed at once. */
const LISTED_MAX = 300;

async function loadMetrics(signal: AbortSignal) {
  const [names, metadata] = await Promise.all([api.metricNames({}, signal), api.metadata(signal)]);
  const families = new Map<string, Metadata[]>(Object.entries(metadata.data));
  const describe = (name: string): Metric => {
    const family = families.get(name) ?? families.get(name.replace(/_(total|bucket|count|sum|info)$/, ""));
    return { name, ...family?.[0] };
  };
  return { ...names, data: names.data.map(describe) };
}

export function ExplorePage({ params }: PageProps) {
  const [search, setSearch] = useState("");
  const metrics = useLoad(loadMetrics, []);
  const all = metrics.data?.data;
  const found = useMemo(
    () => all?.filter(({ name, help = "" }) => matches(`${name} ${help}`, search)) ?? [],
    [all, search],
  );
  if (!all) return <Pending of={metrics} />;
  const name = params.get("metric");
  const chosen = name ? (all.find((metric) => metric.name === name) ?? { name }) : all[0];
  return (
    <>
      <Warnings of={metrics.data} />
      <div class="split">
        <Card
          title="Metrics"
          aside={
            <small>
              {count(found.length)} of {count(all.length)}
            </small>
          }
        >
          <Search label="Search names and help" value={search} onInput={setSearch} />
          <div class="metrics">
            {found.slice(0, LISTED_MAX).map((metric) => (
              <a
                key={metric.name}
                href={link("explore", { metric: metric.name })}
                aria-current={metric === chosen}
              >
                <span class="series">{metric.name}</span>
                <small>{metric.help}</small>
              </a>
            ))}
          </div>
          {found.length > LISTED_MAX && (
            <small>The first {LISTED_MAX} are listed. Search to find the others.</small>
          )}
        </Card>
        {chosen ? (
          <MetricDetails key={chosen.name} metric={chosen} />
        ) : (
          <p class="empty">
            There are no metrics yet. <a href={link("start")}>Send some</a>.
          </p>
        )}
      </div>
    </>
  );
}
