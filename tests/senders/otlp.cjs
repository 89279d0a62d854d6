// Exports a counter and two histograms twice. The argument is the protocol; OTEL_* variables set the rest.

const { detectResources, envDetector } = require("@opentelemetry/resources");
const { AggregationType, MeterProvider, PeriodicExportingMetricReader } = require("@opentelemetry/sdk-metrics");

const name = { "http/json": "http", "http/protobuf": "proto", grpc: "grpc" }[process.argv[2]];
const { OTLPMetricExporter } = require(`@opentelemetry/exporter-metrics-otlp-${name}`);

async function main() {
  const provider = new MeterProvider({
    resource: detectResources({ detectors: [envDetector] }),
    readers: [new PeriodicExportingMetricReader({ exporter: new OTLPMetricExporter() })],
    views: [{ instrumentName: "size", aggregation: { type: AggregationType.EXPONENTIAL_HISTOGRAM } }],
  });
  const meter = provider.getMeter("shop");
  const orders = meter.createCounter("orders.placed");
  const duration = meter.createHistogram("duration", { unit: "s" });
  const size = meter.createHistogram("size", { unit: "By" });
  for (const value of [3, 40]) {
    orders.add(value, { "http.route": "/cart" });
    duration.record(value);
    size.record(value);
    await provider.forceFlush();
  }
}

main();
