/** Shows an expression. A long one ends in an ellipsis until it is clicked. */
export function QueryText({ query }: { query: string }) {
  return (
    <details class="query-text">
      <summary class="series">{query}</summary>
    </details>
  );
}
