import { selector } from "../lib/promql";
import type { Labels } from "../api/prometheus";

/** Renders a series as a selector, with quoted strings highlighted. */
export function SeriesName({ labels }: { labels: Labels }) {
  const pieces = selector(labels).split(/("(?:[^"\\]|\\.)*")/);
  return (
    <span class="series">{pieces.map((piece, index) => (index % 2 ? <span>{piece}</span> : piece))}</span>
  );
}
