import type { ComponentChildren } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { IS_UTC, localTime, TIME_ZONE } from "../lib/format";
import { printDuration } from "../lib/promql";
import { Dark } from "../lib/theme";
import { type Grid, times } from "./grid";

/** Pixels of the window that are left below the plot, for its caption and the start of a legend. */
const SPACE_BELOW = 145;

export interface Zoom {
  to: (start: number, end: number) => void;
  /** Returns to the range before the first zoom. Absent if the plot is not zoomed. */
  reset?: () => void;
}

export interface Highlight {
  color: string;
  values: (number | null)[];
}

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
  /** Returns the tooltip for a position of the pointer, and the line to highlight there. */
  hover: (column: number, y: number) => { tooltip: ComponentChildren; line?: Highlight } | undefined;
  /** The line to highlight while the pointer is elsewhere. */
  highlight?: Highlight;
  zoom?: Zoom;
}

/** Formats time axis labels as the time of day, with the date below wherever it changes. */
const timeLabels: uPlot.Axis.Values = (_plot, ticks, _axis, _space, step) => {
  const labels = ticks.map((tick) => localTime(tick * 1000).split(" ") as [string, string]);
  return labels.map(([date, time], index) => {
    if (step >= 86_400) return date;
    return time.slice(0, step < 60 ? 8 : 5) + (date === labels[index - 1]?.[0] ? "" : `\n${date}`);
  });
};

/** Draws one line above the faded plot. Unlike redrawing the canvas, this is fast for any number of lines. */
function Overlay({
  plot,
  line: { color, values },
  column,
}: {
  plot: uPlot;
  line: Highlight;
  column?: number;
}) {
  const point = (at: number) => `${plot.valToPos(plot.data[0][at]!, "x")} ${plot.valToPos(values[at]!, "y")}`;
  const path = values.map((value, at) => {
    if (value === null) return "";
    return values[at - 1] == null ? `M${point(at)}h0` : `L${point(at)}`;
  });
  const { left, top, width, height } = plot.over.style;
  return (
    <svg
      class={plot.series.length > 2 ? "highlight fades" : "highlight"}
      style={{ left, top, width, height }}
      stroke={color}
      aria-hidden="true"
    >
      <path d={path.join("")} stroke-width="2.5" />
      {column !== undefined && <path d={`M${point(column)}h0`} stroke-width="9" />}
    </svg>
  );
}

/** A time-series chart that fills the window's height, with a tooltip and drag-to-zoom. */
export function Plot({ label, grid, drawing, hover, highlight, zoom }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const dark = useContext(Dark);
  const [cursor, setCursor] = useState<{ column: number; y: number; left: number; top: number }>();
  // A new object after each draw, because the plot's scales and size may have changed.
  const [drawn, setDrawn] = useState<{ plot: uPlot; drawing: Drawing }>();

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
    if (width > 0) zoom?.to(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
  }

  useLayoutEffect(() => {
    const element = host.current!;
    const size = () => ({ width: element.clientWidth, height: element.clientHeight });
    const fit = () => {
      const top = element.getBoundingClientRect().top + scrollY;
      element.style.height = `${Math.max(0, innerHeight - top - SPACE_BELOW)}px`;
    };
    const onDraw = (plot: uPlot) => {
      drawing.paint?.(plot);
      setDrawn({ plot, drawing });
    };
    fit();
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
      ...(IS_UTC && { tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC") }),
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: !!zoom, setScale: false, dist: 8 } },
      series: [{}, ...drawing.lines.map((line) => line.style)],
      scales: { y: drawing.yScale ?? {} },
      axes: [
        { ...axis, space: 90, values: timeLabels },
        { ...axis, size: width, ...drawing.yAxis },
      ],
      hooks: { setCursor: [onCursor], setSelect: [onSelect], draw: [onDraw] },
    };
    const plot = new uPlot(options, [times(grid), ...drawing.lines.map((line) => line.values)], element);
    const observer = new ResizeObserver(() => {
      if (plot.width !== size().width || plot.height !== size().height) plot.setSize(size());
    });
    observer.observe(element);
    addEventListener("resize", fit);
    return () => {
      removeEventListener("resize", fit);
      setCursor(undefined);
      observer.disconnect();
      plot.destroy();
    };
  }, [drawing, dark]);

  const hovered = cursor && hover(cursor.column, cursor.y);
  const line = hovered?.line ?? highlight;
  return (
    <div class="plot">
      <div ref={host} role="img" aria-label={label} onDblClick={zoom?.reset} />
      {line && drawn?.drawing === drawing && (
        <Overlay plot={drawn.plot} line={line} column={hovered && cursor.column} />
      )}
      {hovered && (
        <div
          role="tooltip"
          class={cursor.left > host.current!.clientWidth / 2 ? "flipped" : ""}
          style={{ left: `${cursor.left}px`, top: `${cursor.top}px` }}
        >
          <small>{localTime((grid.start + cursor.column * grid.step) * 1000)}</small>
          {hovered.tooltip}
        </div>
      )}
      <div class="row caption">
        <small>
          From {localTime(grid.start * 1000)} to {localTime(grid.end * 1000)} · {TIME_ZONE} · step{" "}
          {printDuration(grid.step)}
        </small>
        {zoom?.reset && <button onClick={zoom.reset}>Reset zoom</button>}
      </div>
    </div>
  );
}
