import type { Point } from "../api/prometheus";

/** The times at which a range query is evaluated, in Unix seconds. */
export type Grid = { start: number; end: number; step: number };

/** Returns a grid that ends exactly at `end`, so that the newest sample is visible. */
export function makeGrid(end: number, range: number, step = Math.ceil(range / 240)): Grid {
  return { start: end - Math.ceil(range / step) * step, end, step };
}

export function times({ start, end, step }: Grid) {
  return Array.from({ length: Math.round((end - start) / step) + 1 }, (_, index) => start + index * step);
}

export const column = (grid: Grid, seconds: number) => Math.round((seconds - grid.start) / grid.step);

/** Returns one value per grid column. Gaps, NaN and infinities become null. */
export function align(grid: Grid, points: Point[]) {
  const values = new Array<number | null>(column(grid, grid.end) + 1).fill(null);
  for (const [seconds, text] of points) {
    if (Number.isFinite(Number(text))) values[column(grid, seconds)] = Number(text);
  }
  return values;
}
