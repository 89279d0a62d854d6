import type { ComponentChildren } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";
import { count } from "../lib/format";

export interface Column<Row> {
  title: string;
  /** Identifies the column if its title may not be unique. */
  id?: string;
  cell: (row: Row) => ComponentChildren;
  numeric?: boolean;
  /** Makes the column sortable. */
  order?: (row: Row) => number | string;
}

interface Props<Row> {
  label: string;
  rows: Row[];
  columns: Column<Row>[];
  empty?: string;
  pageSize?: number;
  /** Whether the rows scroll in a bounded height. The next page is then appended before the end is reached. */
  isScrolled?: boolean;
  rowKey?: (row: Row) => string | number;
}

const collator = new Intl.Collator("en", { numeric: true });

const compare = (a: number | string, b: number | string) =>
  typeof a === "string" ? collator.compare(a, String(b)) : (a || 0) - (Number(b) || 0);

/** A table that renders one page of rows at a time, so that it stays fast with many rows. */
export function Table<Row>({
  label,
  rows,
  columns,
  empty = "None.",
  pageSize = 50,
  isScrolled,
  rowKey,
}: Props<Row>) {
  const [page, setPage] = useState(0);
  const box = useRef<HTMLDivElement>(null);
  const [sort, setSort] = useState({ id: "", sign: 1 });
  const sorted = useMemo(() => {
    const order = columns.find(({ title, id = title }) => id === sort.id)?.order;
    return order ? rows.toSorted((a, b) => sort.sign * compare(order(a), order(b))) : rows;
  }, [rows, sort]);
  if (rows.length === 0) return <p class="empty">{empty}</p>;

  function heading({ title, id = title, numeric, order }: Column<Row>) {
    const direction = sort.id !== id ? undefined : sort.sign > 0 ? "ascending" : "descending";
    const toggle = () => {
      setSort({ id, sign: direction ? -sort.sign : numeric ? -1 : 1 });
      setPage(0);
      box.current?.scrollTo({ top: 0 });
    };
    return (
      <th class={numeric ? "number" : ""} aria-sort={direction}>
        {order ? <button onClick={toggle}>{title}</button> : title}
      </th>
    );
  }

  const last = Math.ceil(rows.length / pageSize) - 1;
  const current = Math.min(page, last);
  const from = isScrolled ? 0 : current * pageSize;
  const shown = sorted.slice(from, (current + 1) * pageSize);

  function appendNearEnd({ currentTarget: box }: { currentTarget: HTMLElement }) {
    if (box.scrollTop + 2 * box.clientHeight >= box.scrollHeight) setPage(Math.min(current + 1, last));
  }

  return (
    <>
      <div
        ref={box}
        class={isScrolled ? "scrolls bounded" : "scrolls"}
        tabIndex={0}
        onScroll={isScrolled ? appendNearEnd : undefined}
      >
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
      {last > 0 && !isScrolled && (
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
