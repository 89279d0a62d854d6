/** Returns the outer edge of each line's area. Positive values stack upwards from zero, and negative ones downwards. */
export function stack(lines: (number | null)[][]) {
  const above: number[] = [];
  const below: number[] = [];
  return lines.map((values) =>
    values.map((value, column) => {
      if (value === null) return null;
      const totals = value < 0 ? below : above;
      return (totals[column] = (totals[column] ?? 0) + value);
    }),
  );
}
