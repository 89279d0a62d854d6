import { useMemo, useState } from "preact/hooks";
import uPlot from "uplot";
import type { Labels, Point } from "../api/prometheus";
import { axisLabels, compact } from "../lib/format";
import { selector } from "../lib/promql";
import { SeriesName } from "../parts/SeriesName";
import { type Column, Table } from "../parts/Table";
import { align, type Grid } from "./grid";
import { sharedLabels, type TaggedSeries, without } from "./labels";
import { type Drawing, type Highlight, Plot, type Zoom } from "./Plot";
import { stack } from "./stack";

/** Line colours that are readable in both themes. */
const COLORS = "#1f9bb0 #e8803a #8f72e0 #48a855 #e0557a #c49a16 #4a82e8 #a9765a #c95fc9 #7d8f9c".split(" ");

type Line = ReturnType<typeof toLine>;

function toLine(
  { metric, values: floats = [], histograms = [], tag }: TaggedSeries,
  index: number,
  grid: Grid,
  shared?: Labels,
) {
  const counts = histograms.map(([seconds, { count }]): Point => [seconds, count]);
  const values = align(grid, [...floats, ...counts]);
  const known = values.filter((value) => value !== null);
  const color = COLORS[index % COLORS.length]!;
  const name = (
    <>
      {tag && <b>{tag} </b>}
      <SeriesName labels={without(metric, shared)} />
      {counts.length > 0 && <small> histogram count</small>}
    </>
  );
  return { id: `${tag ?? ""} ${selector(metric)}`.trim(), name, color, values, known };
}

/** Returns the indices of points without a neighbour, which a line would not show. */
function isolated(values: (number | null)[]) {
  return [...values.keys()].filter(
    (at) => values[at] !== null && values[at - 1] == null && values[at + 1] == null,
  );
}

const valueLabels: uPlot.Axis.Values = (_, ticks) => axisLabels(ticks);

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

/** Draws opaque areas from zero to each edge, outermost first, so that each one covers the inner part of the previous one. */
function drawStacked(edges: Highlight[]): Drawing {
  return {
    yAxis: { values: valueLabels },
    yScale: { range: (_, min, max) => uPlot.rangeNum(Math.min(min, 0), Math.max(max, 0), 0.1, true) },
    lines: edges.toReversed().map(({ color, values }) => ({
      values,
      style: {
        stroke: color,
        fill: color,
        width: 0,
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
  /** The state of the hidden lines' ids. The parent owns it, so that it outlasts a change of the time range. */
  hidden: [Set<string>, (ids: Set<string>) => void];
  zoom?: Zoom;
  isStacked?: boolean;
}

/** A line graph with a legend, which selects the lines to draw. */
export function Graph({ series, grid, hidden: [hiddenIds, setHiddenIds], zoom, isStacked }: Props) {
  const [hoveredId, setHoveredId] = useState<string>();
  const shared = useMemo(() => sharedLabels(series), [series]);
  const lines = useMemo(
    () => series.map((one, index) => toLine(one, index, grid, shared.get(one.tag))),
    [series],
  );
  const shown = useMemo(() => {
    const rest = lines.filter(({ id }) => !hiddenIds.has(id));
    return rest.length > 0 ? rest : lines;
  }, [lines, hiddenIds]);
  // The lines at the heights where they are drawn.
  const placed = useMemo(
    () =>
      isStacked
        ? stack(shown.map(({ values }) => values)).map((values, index) => ({ ...shown[index]!, values }))
        : shown,
    [shown, isStacked],
  );
  const drawing = useMemo(() => (isStacked ? drawStacked(placed) : draw(placed)), [placed]);
  if (lines.length === 0) return <p class="empty">No series has samples in this range.</p>;

  function hover(column: number, y: number) {
    const distance = (line: Line) => Math.abs((line.values[column] ?? Infinity) - y);
    // A stacked area contains the pointer if its edge is the nearest one beyond the pointer, seen from zero.
    const beyond = isStacked ? placed.filter(({ values }) => (values[column] ?? 0) / y >= 1) : [];
    const line = (beyond.length > 0 ? beyond : placed).reduce((best, line) =>
      distance(line) < distance(best) ? line : best,
    );
    if (line.values[column] == null) return undefined;
    const tooltip = (
      <>
        <strong>{shown[placed.indexOf(line)]!.values[column]}</strong>
        <div>
          <i class="swatch" style={{ background: line.color }} />
          {line.name}
        </div>
      </>
    );
    return { tooltip, line };
  }

  function show(selected: Line[]) {
    const ids = new Set(lines.map(({ id }) => id));
    for (const { id } of selected) ids.delete(id);
    setHiddenIds(ids);
  }

  function entry(line: Line) {
    const isShown = shown.includes(line);
    const toggle = () => show(isShown ? shown.filter((other) => other !== line) : [...shown, line]);
    const isolate = () => show(isShown && shown.length === 1 ? lines : [line]);
    const enter = () => setHoveredId(line.id);
    const leave = () => setHoveredId(undefined);
    return (
      <div class="entry" onMouseEnter={enter} onMouseLeave={leave}>
        <input
          type="checkbox"
          aria-label={`Show ${line.id}`}
          style={{ accentColor: line.color }}
          checked={isShown}
          onChange={toggle}
        />
        <button
          class="legend"
          onClick={(event) => (event.ctrlKey || event.metaKey || event.shiftKey ? toggle() : isolate())}
        >
          {line.name}
        </button>
      </div>
    );
  }

  return (
    <div class="stack tight graph">
      <Plot
        label={`${isStacked ? "Stacked graph" : "Graph"} of ${shown.length} series`}
        grid={grid}
        drawing={drawing}
        hover={hover}
        highlight={placed.find(({ id }) => id === hoveredId)}
        zoom={zoom}
      />
      {[...shared].map(([tag, labels]) => (
        <p class="shared">
          <small>All series{tag && ` of ${tag}`}:</small> <SeriesName labels={labels} />
        </p>
      ))}
      <Table
        label="Legend"
        rows={lines}
        pageSize={100}
        isScrolled
        columns={[
          { title: "Series", cell: entry },
          statistic("Min", (values) => Math.min(...values)),
          statistic("Max", (values) => Math.max(...values)),
          statistic("Last", (values) => values.at(-1) ?? 0),
        ]}
      />
      {shown.length < lines.length && (
        <div class="row">
          <button onClick={() => show(lines)}>Show all series</button>
        </div>
      )}
    </div>
  );
}
