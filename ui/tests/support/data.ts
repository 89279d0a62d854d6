// Sample metrics for the tests.

export const range = (length: number) => [...Array(length).keys()];

/** The parameters of a range query that runs for minutes, as many small subexpressions. */
export const SLOW_QUERY = new URLSearchParams({
  query: Array(40).fill("sum(mad_over_time(sin(vector(time()))[1d:1s]))").join(" + "),
  start: "0",
  end: "500",
  step: "1",
});

/** Returns a request that imports a native histogram with the upper bounds 1, 2, 4, … Counts must be below 64. */
export function nativeHistogram(name: string, sum: number, counts: number[]) {
  const delimited = (...bytes: number[]) => [bytes.length, ...bytes];
  const double = (value: number) => new Uint8Array(Float64Array.of(value).buffer);
  const zigzag = (n: number) => (n << 1) ^ (n >> 31);
  const fields = {
    count: [0x08, counts.reduce((a, b) => a + b)],
    sum: [0x11, ...double(sum)],
    positiveSpan: [0x62, ...delimited(0x08, 0, 0x10, counts.length)],
    positiveDeltas: counts.flatMap((count, at) => [0x68, zigzag(count - (counts[at - 1] ?? 0))]),
  };
  const metric = delimited(0x3a, ...delimited(...Object.values(fields).flat()));
  const family = delimited(0x0a, ...delimited(...Buffer.from(name)), 0x18, 4, 0x22, ...metric);
  const type = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
  return { method: "POST", headers: { "Content-Type": type }, body: Uint8Array.from(family) };
}

/** Returns an hour of metrics for a small shop: a histogram and 12 request series, 6 of which also existed yesterday. */
export function shop(now = Date.now()) {
  const lines: string[] = [];
  function counter(series: string, rate: (minute: number) => number) {
    let total = 0;
    for (const tick of range(140)) {
      total += Math.round(30 * rate(tick / 2));
      lines.push(`${series} ${total} ${now - (139 - tick) * 30_000}`);
    }
  }
  lines.push(
    "# HELP shop_requests_total Requests that the shop has answered.",
    "# TYPE shop_requests_total counter",
  );
  for (const [index, route] of ["cart", "pay", "search"].entries()) {
    for (const pod of range(4)) {
      const series = `shop_requests_total{job="shop",route="/${route}",pod="web-${pod}"}`;
      if (pod < 2) lines.push(`${series} 0 ${now - 24.2 * 3_600_000}`);
      counter(series, (minute) => 8 + 6 * index + pod + 5 * Math.sin(minute / (3 + 2 * index) + pod / 3));
    }
  }
  lines.push(
    "# HELP shop_latency_seconds Time to answer a customer.",
    "# TYPE shop_latency_seconds histogram",
  );
  for (const [index, le] of ["0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "+Inf"].entries()) {
    counter(
      `shop_latency_seconds_bucket{job="shop",le="${le}"}`,
      (minute) => 100 / (1 + Math.exp(2 * (3 + 1.5 * Math.sin(minute / 7) - index))),
    );
  }
  return lines;
}
