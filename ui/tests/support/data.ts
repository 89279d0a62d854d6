// Sample metrics for the tests.

export const range = (length: number) => [...Array(length).keys()];

/** The parameters of a range query that runs for minutes, as many small subexpressions. */
export const SLOW_QUERY = new URLSearchParams({
  query: Array(40).fill("sum(mad_over_time(sin(vector(time()))[1d:1s]))").join(" + "),
  start: "0",
  end: "500",
  step: "1",
});

/** Returns a remote write request with one small native histogram, whose upper bounds are 1, 2, 4, … */
export function nativeHistogram(name: string, sum: number, counts: number[]) {
  const varint = (n: number): number[] => (n < 128 ? [n] : [128 + (n % 128), ...varint(Math.floor(n / 128))]);
  const integer = (field: number, n: number) => [field << 3, ...varint(n)];
  const message = (field: number, ...bytes: number[]) => [(field << 3) | 2, bytes.length, ...bytes];
  const zigzag = (n: number) => (n << 1) ^ (n >> 31);
  const histogram = {
    count: integer(
      1,
      counts.reduce((a, b) => a + b),
    ),
    sum: [(3 << 3) | 1, ...new Uint8Array(Float64Array.of(sum).buffer)],
    positiveSpan: message(11, ...integer(2, counts.length)),
    positiveDeltas: counts.flatMap((count, at) => integer(12, zigzag(count - (counts[at - 1] ?? 0)))),
    timestamp: integer(15, Date.now()),
  };
  const label = message(1, ...message(1, ...Buffer.from("__name__")), ...message(2, ...Buffer.from(name)));
  const request = message(1, ...label, ...message(4, ...Object.values(histogram).flat()));
  // Snappy: the total length, then a single literal.
  const body = Uint8Array.of(request.length, 60 << 2, request.length - 1, ...request);
  const headers = { "Content-Type": "application/x-protobuf", "Content-Encoding": "snappy" };
  return { method: "POST", headers, body };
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
