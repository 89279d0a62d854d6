import { selector } from "../lib/promql";
import type { Labels } from "../api/prometheus";

/** The selector of a series, with its quoted strings highlighted. */
export function SeriesName({ labels }: { labels: Labels }) {
  const pieces = selector(labels).split(/("(?:[^"\\]|\\.)*")/);
  return (
    <span class="series">{pieces.map((piece, index) => (index % 2 ? <span>{piece}</span> : piece))}</span>
  );
}
