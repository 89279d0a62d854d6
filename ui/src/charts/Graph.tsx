import { useMemo, useState } from "preact/hooks";
import type uPlot from "uplot";
import type { Point, Series } from "../api/prometheus";
import { compact } from "../lib/format";
import { selector } from "../lib/promql";
import { SeriesName } from "../parts/SeriesName";
import { type Column, Table } from "../parts/Table";
import { align, type Grid } from "./grid";
import { type Drawing, type OnZoom, Plot } from "./Plot";

/** Line colours that are readable in both themes. */
const COLORS = "#1f9bb0 #e8803a #8f72e0 #48a855 #e0557a #c49a16 #4a82e8 #a9765a #c95fc9 #7d8f9c".split(" ");

/** A series whose `tag` identifies its expression, if there are several expressions. */
export type TaggedSeries = Series & { tag?: string };
type Line = ReturnType<typeof toLine>;

function toLine(
  { metric, values: floats = [], histograms = [], tag }: TaggedSeries,
  index: number,
  grid: Grid,
) {
  const counts = histograms.map(([seconds, { count }]): Point => [seconds, count]);
  const values = align(grid, [...floats, ...counts]);
  const known = values.filter((value) => value !== null);
  const color = COLORS[index % COLORS.length]!;
  const name = (
    <>
      <i class="swatch" style={{ background: color }} />
      {tag && <b>{tag} </b>}
      <SeriesName labels={metric} />
      {counts.length > 0 && <small> histogram count</small>}
    </>
  );
  return { id: `${tag} ${selector(metric)}`, name, color, values, known };
}

/** Returns the indices of points without a neighbour, which a line would not show. */
function isolated(values: (number | null)[]) {
  return [...values.keys()].filter(
    (at) => values[at] !== null && values[at - 1] == null && values[at + 1] == null,
  );
}

/** Formats axis labels compactly, or in full if compact labels would not be distinct. */
const valueLabels: uPlot.Axis.Values = (_, ticks) => {
  const labels = ticks.map(compact);
  return new Set(labels).size === ticks.length ? labels : ticks.map(String);
};

function draw(lines: Line[]): Drawing {
  return {
    yAxis: { values: valueLabels },
    lines: lines.map(({ color, values }) => ({
      values,
      style: {
        stroke: color,
        width: lines.length > 20 ? 1 : 1.5,
        fill: lines.length === 1 ? `${color}1c` : undefined,
        points: { show: false, size: 6, fill: color, filter: isolated(values) },
      },
    })),
  };
}

function statistic(title: string, of: (values: number[]) => number): Column<Line> {
  return {
    title,
    numeric: true,
    order: ({ known }) => of(known),
    cell: ({ known }) => (known.length ? compact(of(known)) : "–"),
  };
}

interface Props {
  series: TaggedSeries[];
  grid: Grid;
  onZoom?: OnZoom;
  legendRows?: number;
}

/** A line graph with a legend. Clicking a legend entry hides all other lines. */
export function Graph({ series, grid, onZoom, legendRows = 10 }: Props) {
  const [chosenId, setChosenId] = useState<string>();
  const lines = useMemo(() => series.map((one, index) => toLine(one, index, grid)), [series]);
  const chosen = lines.find(({ id }) => id === chosenId);
  const shown = chosen ? [chosen] : lines;
  const drawing = useMemo(() => draw(shown), [lines, chosen]);
  if (lines.length === 0) return <p class="empty">No series has samples in this range.</p>;

  function tooltip(column: number, y: number) {
    const distance = (line: Line) => Math.abs((line.values[column] ?? Infinity) - y);
    const { values, name } = shown.reduce((best, line) => (distance(line) < distance(best) ? line : best));
    return (
      values[column] != null && (
        <>
          <strong>{values[column]}</strong>
          <div>{name}</div>
        </>
      )
    );
  }

  const entry = (line: Line) => (
    <button
      class="legend"
      aria-pressed={line === chosen}
      onClick={() => setChosenId(line === chosen ? undefined : line.id)}
    >
      {line.name}
    </button>
  );
  return (
    <>
      <Plot
        label={`Graph of ${shown.length} series`}
        grid={grid}
        drawing={drawing}
        tooltip={tooltip}
        onZoom={onZoom}
      />
      <Table
        label="Legend"
        rows={lines}
        pageSize={legendRows}
        columns={[
          { title: "Series", cell: entry },
          statistic("Min", (values) => Math.min(...values)),
          statistic("Max", (values) => Math.max(...values)),
          statistic("Last", (values) => values.at(-1) ?? 0),
        ]}
      />
    </>
  );
}
