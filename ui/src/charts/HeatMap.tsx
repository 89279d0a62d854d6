import { useContext, useMemo } from "preact/hooks";
import type uPlot from "uplot";
import type { Series } from "../api/prometheus";
import { axisLabels, compact } from "../lib/format";
import { Dark } from "../lib/theme";
import { type Bucket, buckets } from "./buckets";
import { align, type Grid } from "./grid";
import { type Drawing, Plot, type Zoom } from "./Plot";

const AXIS_LABELS_MAX = 16;

/** Returns the colour for a fraction of the highest count. The square root keeps small counts visible. */
function shade(share: number, dark: boolean) {
  const heat = Math.sqrt(share);
  return dark
    ? `hsl(${225 - 75 * heat} 60% ${18 + 52 * heat}%)`
    : `hsl(${165 + 55 * heat} 62% ${92 - 66 * heat}%)`;
}

function draw(rows: Bucket[], grid: Grid, color: (count: number) => string): Drawing {
  function paint(plot: uPlot) {
    const time = (at: number) => Math.min(grid.end, grid.start + Math.max(at - 0.5, 0) * grid.step);
    const x = (at: number) => Math.round(plot.valToPos(time(at), "x", true));
    const y = (row: number) => Math.round(plot.valToPos(row, "y", true));
    plot.ctx.save();
    for (const [row, { counts }] of rows.entries()) {
      counts.forEach((count, at) => {
        if (count === 0) return;
        plot.ctx.fillStyle = color(count);
        plot.ctx.fillRect(x(at), y(row + 1), x(at + 1) - x(at), y(row) - y(row + 1));
      });
    }
    plot.ctx.restore();
  }
  const labelled = [...rows.keys()].filter((row) => row % Math.ceil(rows.length / AXIS_LABELS_MAX) === 0);
  return {
    paint,
    // uPlot draws an axis only for a scale that has a series.
    lines: [{ style: {}, values: align(grid, []) }],
    yScale: { range: [0, rows.length] },
    yAxis: {
      splits: () => labelled.map((row) => row + 1),
      values: () => axisLabels(labelled.map((row) => rows[row]!.upper)),
    },
  };
}

export function HeatMap({ series, grid, zoom }: { series: Series[]; grid: Grid; zoom?: Zoom }) {
  const dark = useContext(Dark);
  const rows = useMemo(() => buckets(series, grid), [series]);
  const highest = useMemo(
    () => rows.flatMap((row) => row.counts).reduce((a, b) => Math.max(a, b), 0),
    [rows],
  );
  const drawing = useMemo(() => draw(rows, grid, (count) => shade(count / highest, dark)), [rows, dark]);
  if (rows.length === 0) {
    return (
      <p class="empty">
        No histogram in this range. A heat map needs native histograms or the label <code>le</code>, as in{" "}
        <code>sum by (le) (rate(…_bucket[5m]))</code>.
      </p>
    );
  }

  function hover(column: number, y: number) {
    const row = rows[Math.floor(y)];
    if (!row) return undefined;
    const tooltip = (
      <div>
        <strong>{compact(row.counts[column] ?? 0)}</strong> in the bucket up to {compact(row.upper)}
      </div>
    );
    return { tooltip };
  }

  const stops = [0, 0.25, 0.5, 0.75, 1].map((share) => shade(share, dark));
  return (
    <>
      <Plot
        label={`Heat map of ${rows.length} buckets`}
        grid={grid}
        drawing={drawing}
        hover={hover}
        zoom={zoom}
      />
      <small class="row end">
        0<i class="scale" style={{ background: `linear-gradient(90deg, ${stops.join()})` }} />
        {compact(highest)}
      </small>
    </>
  );
}
