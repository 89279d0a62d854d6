import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { count } from "../lib/format";

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  numeric?: boolean;
  /** Makes the column sortable. */
  order?: (row: Row) => number;
}

interface Props<Row> {
  label: string;
  rows: Row[];
  columns: Column<Row>[];
  empty?: string;
  pageSize?: number;
  rowKey?: (row: Row) => string | number;
}

/** A table that renders one page of rows at a time, so that it stays fast with many rows. */
export function Table<Row>({ label, rows, columns, empty = "None.", pageSize = 50, rowKey }: Props<Row>) {
  const [page, setPage] = useState(0);
  const [sort, setSort] = useState({ title: "", sign: 1 });
  const sorted = useMemo(() => {
    const order = columns.find((column) => column.title === sort.title)?.order;
    return order ? rows.toSorted((a, b) => sort.sign * ((order(a) || 0) - (order(b) || 0))) : rows;
  }, [rows, sort]);
  if (rows.length === 0) return <p class="empty">{empty}</p>;

  function heading({ title, numeric, order }: Column<Row>) {
    const direction = sort.title !== title ? undefined : sort.sign > 0 ? "ascending" : "descending";
    const toggle = () => {
      setSort({ title, sign: direction === "descending" ? 1 : -1 });
      setPage(0);
    };
    return (
      <th class={numeric ? "number" : ""} aria-sort={direction}>
        {order ? <button onClick={toggle}>{title}</button> : title}
      </th>
    );
  }

  const last = Math.ceil(rows.length / pageSize) - 1;
  const current = Math.min(page, last);
  const from = current * pageSize;
  const shown = sorted.slice(from, from + pageSize);
  return (
    <>
      <div class="scrolls" tabIndex={0}>
        <table aria-label={label}>
          <thead>
            <tr>{columns.map(heading)}</tr>
          </thead>
          <tbody>
            {shown.map((row) => (
              <tr key={rowKey?.(row)}>
                {columns.map((column) => (
                  <td class={column.numeric ? "number" : ""}>{column.cell(row)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {last > 0 && (
        <div class="row end">
          <small>
            {count(from + 1)}–{count(from + shown.length)} of {count(rows.length)}
          </small>
          <button disabled={current === 0} onClick={() => setPage(current - 1)}>
            Previous
          </button>
          <button disabled={current === last} onClick={() => setPage(current + 1)}>
            Next
          </button>
        </div>
      )}
    </>
  );
}
