import { useLayoutEffect, useState } from "preact/hooks";
import { api } from "../../api/client";
import { useAction, useLoad } from "../../api/hooks";
import { Graph } from "../../charts/Graph";
import { HeatMap } from "../../charts/HeatMap";
import { count } from "../../lib/format";
import { link, type RouteParams, setParams } from "../../lib/route";
import { CopyButton, Tabs } from "../../parts/controls";
import { Failure, Notice, Pending, Warnings } from "../../parts/Notice";
import type { PageProps } from "../../shell/status";
import { Cost } from "./Cost";
import { Editor } from "./Editor";
import { evaluate, letter, readSettings, VIEWS } from "./evaluate";
import { History } from "./History";
import { ResultTable } from "./ResultTable";
import { TimePicker, zoomOf } from "./TimePicker";

const UP = { title: "Targets that are up", expr: "up", view: "table" };

/** The examples for `default`, the only namespace that has the nodes' own metrics. */
const OWN_EXAMPLES = [
  UP,
  { title: "Samples written per second", expr: "sum(rate(sarsen_ingest_samples_total[5m]))" },
  {
    title: "How long requests take",
    expr: "sum by (le) (rate(sarsen_http_request_duration_seconds_bucket[5m]))",
    view: "heatmap",
  },
];

const TEAM_EXAMPLES = [
  UP,
  { title: "Samples per scrape", expr: "sum by (job) (scrape_samples_scraped)" },
  {
    title: "Metrics with the most series",
    expr: 'topk(10, count by (__name__) ({__name__!=""}))',
    view: "table",
  },
];

const RESULTS = { graph: Graph, table: ResultTable, heatmap: HeatMap };

export function QueryPage({ params, node, namespace }: PageProps) {
  const settings = readSettings(params);
  const { expressions, view, limit, refresh } = settings;
  const result = useLoad((signal) => evaluate(settings, signal), [settings], refresh && refresh * 1000);
  // Edits are written to the URL only when the query is run.
  const [drafts, setDrafts] = useState(expressions);
  // Folding hides the optional controls, but only in a narrow window.
  const [isFolded, setFolded] = useState(true);
  const hidden = useState(new Set<string>());
  useLayoutEffect(() => {
    setDrafts(expressions);
    hidden[1](new Set());
  }, [JSON.stringify(expressions)]);

  function run(expr = drafts, more: RouteParams = {}) {
    setDrafts(expr);
    if (!setParams({ expr, ...more })) result.reload();
  }

  const formatting = useAction();
  const format = async () =>
    setDrafts(await Promise.all(drafts.map((text) => text.trim() && api.format(text))));

  function expression(draft: string, index: number) {
    const { answer, error, isTruncated } = result.data?.outcomes[index] ?? {};
    const label = `Expression ${letter(index)}`;
    return (
      <div class="stack tight">
        <div class="expression">
          {drafts.length > 1 && <b>{letter(index)}</b>}
          <Editor
            label={label}
            value={draft}
            error={draft === expressions[index] ? error?.message : undefined}
            onInput={(text) => setDrafts((all) => all.with(index, text))}
            onRun={() => run()}
          />
          {drafts.length > 1 && (
            <button
              class="quiet"
              aria-label={`Remove ${label}`}
              onClick={() => run(drafts.toSpliced(index, 1))}
            >
              ×
            </button>
          )}
        </div>
        <Failure error={error} />
        <Warnings of={answer} />
        {isTruncated && (
          <Notice tone="info">
            Only the first {count(limit)} series are shown.{" "}
            <button onClick={() => setParams({ limit: String(limit * 10) })}>
              Show up to {count(limit * 10)}
            </button>
          </Notice>
        )}
        {answer && <Cost data={answer.data} />}
      </div>
    );
  }

  const Result = RESULTS[view];
  const isStacked = params.get("stacked") === "1";
  const card = isFolded ? "card folded" : "card";
  return (
    <>
      <section class={`${card} expressions`} aria-label="Expressions">
        {drafts.map(expression)}
        <div class="row">
          <button class="primary" onClick={() => run()}>
            Run
          </button>
          <button class="fold" aria-expanded={!isFolded} onClick={() => setFolded(!isFolded)}>
            Options
          </button>
          <div class="optional">
            <button onClick={() => setDrafts([...drafts, ""])}>Add expression</button>
            <button onClick={() => formatting.run(format)}>Format</button>
            <History current={expressions} onChoose={(entry) => run(drafts.with(-1, entry))} />
            <CopyButton label="Copy link" text={location.href} />
          </div>
        </div>
        <Failure error={formatting.error} />
      </section>
      <section class={card} aria-label="Answer" aria-busy={result.loading}>
        <header>
          <Tabs
            label="View"
            value={view}
            options={VIEWS}
            onChange={(view) => run(drafts, { view, limit: undefined })}
          />
          <TimePicker settings={settings} now={(node ? Date.parse(node.clock.now) : Date.now()) / 1000}>
            {view === "graph" && (
              <label>
                <input
                  type="checkbox"
                  checked={isStacked}
                  onChange={() => setParams({ stacked: isStacked ? undefined : "1" })}
                />
                Stacked
              </label>
            )}
          </TimePicker>
        </header>
        {expressions.some(Boolean) ? <Pending of={result} /> : <Examples namespace={namespace} />}
        {result.data?.outcomes.some(({ answer }) => answer) && (
          <Result
            series={result.data.series}
            grid={result.data.grid}
            hidden={hidden}
            zoom={zoomOf(params)}
            isStacked={isStacked}
          />
        )}
      </section>
    </>
  );
}

function Examples({ namespace }: { namespace: string }) {
  const examples = namespace === "default" ? OWN_EXAMPLES : TEAM_EXAMPLES;
  return (
    <>
      <p class="empty">
        Type an expression, <a href={link("explore")}>browse your metrics</a>, or try one of these.
      </p>
      <div class="columns">
        {examples.map(({ title, ...params }) => (
          <a class="tile" href={link("query", params)}>
            <strong>{title}</strong>
            <small class="series">{params.expr}</small>
          </a>
        ))}
      </div>
    </>
  );
}
