import { api } from "../api/client";
import { useAction, useLoad } from "../api/hooks";
import type { QueryRecord } from "../api/types";
import { elapsed, localTime } from "../lib/format";
import { printDuration } from "../lib/promql";
import { Card } from "../parts/Card";
import { Failure, Pending } from "../parts/Notice";
import { type Column, Table } from "../parts/Table";
import { POLL_MS } from "../shell/status";

const COLUMNS: Column<QueryRecord>[] = [
  {
    title: "Query",
    cell: ({ query, path, client }) => (
      <>
        <div class="series query-text" tabIndex={0}>
          {query}
        </div>
        <small>
          {path} · {client}
        </small>
      </>
    ),
  },
  {
    title: "Range",
    numeric: true,
    cell: ({ range_seconds }) => (range_seconds ? printDuration(range_seconds) : "–"),
  },
  {
    title: "Started",
    numeric: true,
    order: (row) => row.started_ms,
    cell: (row) => localTime(row.started_ms),
  },
  { title: "Time", numeric: true, order: (row) => row.seconds, cell: (row) => elapsed(row.seconds) },
];

export function ActivityPage() {
  const queries = useLoad(api.queries, [], POLL_MS);
  const action = useAction(queries.reload);
  if (!queries.data) return <Pending of={queries} />;
  const { running, slow, slow_seconds } = queries.data;
  const stop = ({ id }: QueryRecord) => (
    <button class="danger" onClick={() => action.run(() => api.stopQuery(id))}>
      Stop
    </button>
  );
  return (
    <>
      <Failure error={action.error ?? queries.error} />
      <Card title="Running queries" aside={<small>Sent to this node</small>}>
        <Table
          label="Running queries"
          rows={running}
          rowKey={({ id }) => id}
          empty="No query is running."
          columns={[...COLUMNS, { title: "Action", numeric: true, cell: stop }]}
        />
      </Card>
      <Card title="Slow queries" aside={<small>Took {elapsed(slow_seconds)} or more, or were stopped</small>}>
        <Table
          label="Slow queries"
          rows={slow}
          pageSize={20}
          empty="No query was slow since this node started."
          columns={[
            ...COLUMNS,
            {
              title: "Outcome",
              cell: ({ error }) => (error ? <div class="outcome toned bad">{error}</div> : "answered"),
            },
          ]}
        />
      </Card>
    </>
  );
}
