import { useState } from "preact/hooks";
import { api, DATA_BASE } from "../api/client";
import { useLoad } from "../api/hooks";
import { link } from "../lib/route";
import { shellWord } from "../lib/shell";
import { Card } from "../parts/Card";
import { CopyButton, Tabs } from "../parts/controls";
import { Failure } from "../parts/Notice";
import { POLL_MS } from "../shell/status";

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
    code: `remote_write:\n  - url: ${DATA_BASE}/api/v1/write`,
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

export function StartPage() {
  const [sender, setSender] = useState<keyof typeof SENDERS>("prometheus");
  return (
    <div class="stack narrow">
      <FirstSample />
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
