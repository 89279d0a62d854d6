"""Exports a counter and two histograms twice. The argument is the protocol; OTEL_* variables set the rest."""

import sys

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View

if sys.argv[1] == "grpc":
    from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter
else:
    from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter

provider = MeterProvider(
    metric_readers=[PeriodicExportingMetricReader(OTLPMetricExporter())],
    views=[View(instrument_name="size", aggregation=ExponentialBucketHistogramAggregation())],
    shutdown_on_exit=False,
)
meter = provider.get_meter("shop")
orders = meter.create_counter("orders.placed")
duration = meter.create_histogram("duration", unit="s")
size = meter.create_histogram("size", unit="By")
for value in [3, 40]:
    orders.add(value, {"http.route": "/cart"})
    duration.record(value)
    size.record(value)
    provider.force_flush()
