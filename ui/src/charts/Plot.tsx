import type { ComponentChildren } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { localTime } from "../lib/format";
import { Dark } from "../lib/theme";
import { type Grid, times } from "./grid";

const HEIGHT = 340;

export type OnZoom = (start: number, end: number) => void;

/** The chart-specific content of a plot. Passing a new object redraws the chart. */
export interface Drawing {
  lines: { style: uPlot.Series; values: (number | null)[] }[];
  yAxis: uPlot.Axis;
  yScale?: uPlot.Scale;
  paint?: (plot: uPlot) => void;
}

interface Props {
  label: string;
  grid: Grid;
  drawing: Drawing;
  tooltip: (column: number, y: number) => ComponentChildren;
  onZoom?: OnZoom;
}

/** Formats time axis labels as the time of day, with the date below wherever it changes. */
const timeLabels: uPlot.Axis.Values = (_plot, ticks, _axis, _space, step) => {
  const labels = ticks.map((tick) => localTime(tick * 1000).split(" ") as [string, string]);
  return labels.map(([date, time], index) => {
    if (step >= 86_400) return date;
    return time.slice(0, step < 60 ? 8 : 5) + (date === labels[index - 1]?.[0] ? "" : `\n${date}`);
  });
};

/** A time-series chart with a tooltip and drag-to-zoom. */
export function Plot({ label, grid, drawing, tooltip, onZoom }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const dark = useContext(Dark);
  const [cursor, setCursor] = useState<{ column: number; y: number; left: number; top: number }>();

  function onCursor(plot: uPlot) {
    const { idx: column, left = 0, top = 0 } = plot.cursor;
    setCursor(
      column == null
        ? undefined
        : { column, y: plot.posToVal(top, "y"), left: left + plot.over.offsetLeft, top },
    );
  }

  function onSelect(plot: uPlot) {
    const { left, width } = plot.select;
    if (width > 0) onZoom?.(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
  }

  useLayoutEffect(() => {
    const element = host.current!;
    const size = () => ({ width: element.clientWidth, height: HEIGHT });
    const axis = {
      stroke: dark ? "#9ba6b0" : "#5b646d",
      font: `12px ${getComputedStyle(element).fontFamily}`,
      grid: { stroke: "#8882", width: 1 },
      ticks: { show: false },
    };
    const width: uPlot.Axis.Size = (_, labels) =>
      20 + 7.5 * Math.max(3, ...(labels ?? []).map((text) => text.length));
    const options: uPlot.Options = {
      ...size(),
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: !!onZoom, setScale: false, dist: 8 } },
      series: [{}, ...drawing.lines.map((line) => line.style)],
      scales: { y: drawing.yScale ?? {} },
      axes: [
        { ...axis, space: 90, values: timeLabels },
        { ...axis, size: width, ...drawing.yAxis },
      ],
      hooks: { setCursor: [onCursor], setSelect: [onSelect], draw: drawing.paint ? [drawing.paint] : [] },
    };
    const plot = new uPlot(options, [times(grid), ...drawing.lines.map((line) => line.values)], element);
    const observer = new ResizeObserver(() => plot.width !== element.clientWidth && plot.setSize(size()));
    observer.observe(element);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, [drawing, dark]);

  const content = cursor && tooltip(cursor.column, cursor.y);
  return (
    <div class="plot">
      <div ref={host} role="img" aria-label={label} style={{ height: `${HEIGHT}px` }} />
      {cursor && content && (
        <div
          role="tooltip"
          class={cursor.left > host.current!.clientWidth / 2 ? "flipped" : ""}
          style={{ left: `${cursor.left}px`, top: `${cursor.top}px` }}
        >
          <small>{localTime((grid.start + cursor.column * grid.step) * 1000)}</small>
          {content}
        </div>
      )}
    </div>
  );
}
