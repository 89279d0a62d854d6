import { useState } from "preact/hooks";
import { api, DATA_BASE } from "../api/client";
import { useLoad } from "../api/hooks";
import type { Refusal } from "../api/types";
import { capitalize, elapsed, plural } from "../lib/format";
import { link } from "../lib/route";
import { shellWord } from "../lib/shell";
import { Badge, Card } from "../parts/Card";
import { CopyButton, Tabs } from "../parts/controls";
import { Failure } from "../parts/Notice";
import { causeOf, dropsRequests, RefusalDetails } from "../parts/Refusal";
import { type PageProps, POLL_MS } from "../shell/status";

const SENDERS = {
  prometheus: "Prometheus",
  otel: "OpenTelemetry",
  telegraf: "Telegraf",
  graphite: "Graphite",
  shell: "Shell",
};

const RECIPES = {
  prometheus: {
    hint: "Add this to prometheus.yml, and reload Prometheus.",
    code: `remote_write:
  - url: ${DATA_BASE}/api/v1/write
    send_native_histograms: true
    send_exemplars: true`,
  },
  otel: {
    hint: "Add this exporter to your OpenTelemetry Collector. An SDK takes the same endpoint, over HTTP.",
    code: `exporters:
  otlphttp:
    endpoint: ${DATA_BASE}
service:
  pipelines:
    metrics:
      receivers: [otlp]
      exporters: [otlphttp]`,
  },
  telegraf: {
    hint: "Add this to telegraf.conf. Other InfluxDB clients take the same URL.",
    code: `[[outputs.influxdb]]\n  urls = ["${DATA_BASE}"]`,
  },
  graphite: {
    hint: "Start the node with --graphite-listen :2003, and point your senders at that port. Graphite names no namespace: it writes to default, or to the one that its client certificate is bound to. For collectd:",
    code: `LoadPlugin write_graphite
<Plugin write_graphite>
  <Node "sarsen">
    Host "${location.hostname}"
    Port "2003"
  </Node>
</Plugin>`,
  },
  shell: {
    hint: "This writes one sample.",
    code: `echo 'hello_sarsen{from="shell"} 1' |\n  curl --data-binary @- ${shellWord(`${DATA_BASE}/api/v1/import/prometheus`)}`,
  },
};

/** Selects all series except the node's own metrics. */
const USER_SERIES = '{__name__!="", job!="sarsen"}';

function Snippet({ code }: { code: string }) {
  return (
    <div class="snippet">
      <pre>{code}</pre>
      <CopyButton text={code} />
    </div>
  );
}

/** Returns the most severe problem with the writes to a namespace, if there is any. */
function problemOf({ senders, namespace }: PageProps) {
  // A request without a known or existing namespace may have been meant for this one.
  const refused = senders?.refused.filter(
    (refusal) => refusal.cause === "namespace" || (refusal.namespace ?? namespace) === namespace,
  );
  if (refused?.some(dropsRequests)) {
    return {
      tone: "bad",
      title: "Writes are refused",
      text: "Their samples are lost. The cause and the fix are below.",
    };
  }
  if (senders?.silent.some((silence) => silence.namespace === namespace)) {
    return { tone: "warn", title: "Your data has stopped arriving", text: "New samples are overdue." };
  }
  if (refused?.some(({ lasting, cause }) => lasting && cause === "samples")) {
    return { tone: "warn", title: "Some samples are rejected", text: "The cause and the fix are below." };
  }
  return undefined;
}

function Refusals({ refused }: { refused: Refusal[] }) {
  return (
    <Card
      title="Refused writes"
      aside={<small>At any node, until five minutes after the last request</small>}
    >
      {refused.map((refusal) => (
        <article class="tile">
          <div class="row">
            <strong>{capitalize(causeOf(refusal))}</strong>
            {refusal.lasting && <Badge tone={dropsRequests(refusal) ? "bad" : "warn"}>recurring</Badge>}
            <small>
              {plural(refusal.requests, "request")}, last seen {elapsed(refusal.last_seconds_ago || 1)} ago
            </small>
          </div>
          <RefusalDetails refusal={refusal} />
        </article>
      ))}
    </Card>
  );
}

function FirstSample() {
  const [metric, setMetric] = useState<string>();
  async function look(signal: AbortSignal) {
    if (!metric) setMetric((await api.metricNames({ "match[]": USER_SERIES, limit: 1 }, signal)).data[0]);
  }
  const { error } = useLoad(look, [], metric ? undefined : POLL_MS);
  return (
    <>
      <div class={`verdict ${metric ? "good" : "plain"}`} role="status">
        <h2 class="dot">{metric ? "Your data has arrived" : "Waiting for the first sample"}</h2>
        {metric ? (
          <p>
            Have a look at <a href={link("explore", { metric })}>{metric}</a>, or{" "}
            <a href={link("query")}>write a query</a>.
          </p>
        ) : (
          <p>This node is ready. The box turns green when a sample arrives.</p>
        )}
      </div>
      <Failure error={error} />
    </>
  );
}

export function StartPage(props: PageProps) {
  const [sender, setSender] = useState<keyof typeof SENDERS>("prometheus");
  const problem = problemOf(props);
  const refused = props.senders?.refused ?? [];
  return (
    <div class="stack narrow">
      {problem ? (
        <div class={`verdict ${problem.tone}`} role="status">
          <h2 class="dot">{problem.title}</h2>
          <p>{problem.text}</p>
        </div>
      ) : (
        <FirstSample />
      )}
      {refused.length > 0 && <Refusals refused={refused} />}
      <Card
        title="Send data"
        aside={<Tabs label="Sender" value={sender} options={SENDERS} onChange={setSender} />}
      >
        <p>{RECIPES[sender].hint}</p>
        <Snippet code={RECIPES[sender].code} />
        <small>If this node requires authentication, give the sender credentials with the write role.</small>
      </Card>
      <Card title="Read it in Grafana">
        <p>Add a data source of the type Prometheus with this URL.</p>
        <Snippet code={DATA_BASE} />
      </Card>
    </div>
  );
}
