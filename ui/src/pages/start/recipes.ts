// The configuration of each kind of sender.

import { shellWord } from "../../lib/shell";

export const SENDERS = {
  prometheus: "Prometheus",
  otel: "OpenTelemetry",
  telegraf: "Telegraf",
  graphite: "Graphite",
  shell: "Shell",
};

const lines = (...all: (string | false)[]) => all.filter(Boolean).join("\n");

/** Returns the recipes that write to the namespace at the URL `base`. */
export function recipes(base: string, needsToken: boolean) {
  const { protocol, hostname } = new URL(base);
  const hasTls = protocol === "https:";
  const note = (tokenPlace: string) =>
    [
      needsToken && `Put a token with the role write in ${tokenPlace}.`,
      hasTls && "ca.crt is the authority of this server's certificate; omit it if the system trusts that.",
    ]
      .filter(Boolean)
      .join(" ");
  const variableNote = note("the environment variable SARSEN_BEARER_TOKEN");
  return {
    prometheus: {
      hint: "Add this to prometheus.yml, and reload Prometheus.",
      note: note("the file sarsen.token"),
      code: lines(
        "remote_write:",
        `  - url: ${base}/api/v1/write`,
        needsToken && "    authorization: {credentials_file: sarsen.token}",
        hasTls && "    tls_config: {ca_file: ca.crt}",
        "    send_native_histograms: true",
        "    send_exemplars: true",
      ),
    },
    otel: {
      hint: "Add this exporter to your OpenTelemetry Collector. An SDK takes the same endpoint, over HTTP.",
      note: variableNote,
      code: lines(
        "exporters:",
        "  otlphttp:",
        `    endpoint: ${base}`,
        needsToken && '    headers: {Authorization: "Bearer ${env:SARSEN_BEARER_TOKEN}"}',
        hasTls && "    tls: {ca_file: ca.crt}",
        "service:",
        "  pipelines:",
        "    metrics:",
        "      receivers: [otlp]",
        "      exporters: [otlphttp]",
      ),
    },
    telegraf: {
      hint: "Add this to telegraf.conf. Other InfluxDB clients take the same URL.",
      note: variableNote,
      code: lines(
        "[[outputs.influxdb]]",
        `  urls = ["${base}"]`,
        needsToken && '  http_headers = {Authorization = "Bearer ${SARSEN_BEARER_TOKEN}"}',
        hasTls && '  tls_ca = "ca.crt"',
      ),
    },
    graphite: {
      hint: "Start the node with --graphite-listen :2003, and point your senders at that port. Graphite names no namespace: it writes to default, or to the one that its client certificate is bound to. For collectd:",
      note: needsToken
        ? "Graphite cannot send a token, so it needs a client certificate with the role write, unless graphite_anonymous is set."
        : "",
      code: lines(
        "LoadPlugin write_graphite",
        "<Plugin write_graphite>",
        '  <Node "sarsen">',
        `    Host "${hostname}"`,
        '    Port "2003"',
        "  </Node>",
        "</Plugin>",
      ),
    },
    shell: {
      hint: "This writes one sample.",
      note: variableNote,
      code: lines(
        `echo 'hello_sarsen{from="shell"} 1' |`,
        "  curl --data-binary @- \\",
        needsToken && '    -H "Authorization: Bearer $SARSEN_BEARER_TOKEN" \\',
        hasTls && "    --cacert ca.crt \\",
        `    ${shellWord(`${base}/api/v1/import/prometheus`)}`,
      ),
    },
  };
}
