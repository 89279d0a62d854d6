import { useContext } from "preact/hooks";
import { api } from "../api/client";
import { useAction, useLoad } from "../api/hooks";
import type { QueryRecord, QueryTotal } from "../api/types";
import { count, elapsed, localTime, plural } from "../lib/format";
import { printDuration } from "../lib/promql";
import { Bar, Card } from "../parts/Card";
import { ClientName } from "../parts/ClientName";
import { Failure, Notice, Pending } from "../parts/Notice";
import { QueryText } from "../parts/QueryText";
import { type Column, Table } from "../parts/Table";
import { POLL_MS } from "../shell/status";
import { IsAdmin } from "../shell/user";

const QUERY: Column<QueryRecord | QueryTotal> = {
  title: "Query",
  cell: ({ namespace, query, path, client, source }) => (
    <>
      <QueryText query={query} />
      <small>
        <bdi>{path}</bdi> · {source?.address ? <ClientName {...source} /> : <bdi>{client}</bdi>}
        {namespace && namespace !== "default" && ` · ${namespace}`}
      </small>
    </>
  ),
};

const COLUMNS: Column<QueryRecord>[] = [
  QUERY,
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

function Costliest({ totals, scope }: { totals: QueryTotal[]; scope: string }) {
  const time = (title: string, of: (total: QueryTotal) => number): Column<QueryTotal> => ({
    title,
    numeric: true,
    order: of,
    cell: (total) => elapsed(of(total)),
  });
  return (
    <Card
      title="Costliest queries"
      aside={<small>By total time on {scope}, in the last one to two hours</small>}
    >
      <Table
        label="Costliest queries"
        rows={totals}
        pageSize={10}
        empty="No query has finished recently."
        columns={[
          QUERY,
          {
            title: "Total",
            numeric: true,
            order: (total) => total.seconds,
            cell: ({ seconds }) => (
              <>
                {elapsed(seconds)}
                <Bar share={seconds / totals[0]!.seconds} />
              </>
            ),
          },
          {
            title: "Runs",
            numeric: true,
            order: (total) => total.count,
            cell: (total) => count(total.count),
          },
          time("Average", (total) => total.seconds / total.count),
          time("Longest", (total) => total.seconds_max),
        ]}
      />
    </Card>
  );
}

export function ActivityPage() {
  const isAdmin = useContext(IsAdmin);
  const queries = useLoad(api.queries, [], POLL_MS);
  const action = useAction(queries.reload);
  if (!queries.data) return <Pending of={queries} />;
  const { cluster, slow_seconds } = queries.data;
  const scope = cluster ? "all nodes" : "this node";
  // An older node does not report `costliest`.
  const { running, slow, costliest = [] } = cluster ?? queries.data;
  const stop = ({ id }: QueryRecord) => (
    <button class="danger" onClick={() => action.run(() => api.stopQuery(id))}>
      Stop
    </button>
  );
  return (
    <>
      <Failure error={action.error ?? queries.error} />
      {cluster && cluster.missing_nodes > 0 && (
        <Notice tone="warn" title="These lists are incomplete:">
          {plural(cluster.missing_nodes, "node")} did not answer.
        </Notice>
      )}
      <Card title="Running queries" aside={<small>On {scope}</small>}>
        <Table
          label="Running queries"
          rows={running}
          rowKey={({ id }) => id}
          empty="No query is running."
          columns={isAdmin ? [...COLUMNS, { title: "Action", numeric: true, cell: stop }] : COLUMNS}
        />
      </Card>
      <Costliest totals={costliest} scope={scope} />
      <Card title="Slow queries" aside={<small>Took {elapsed(slow_seconds)} or more, or were stopped</small>}>
        <Table
          label="Slow queries"
          rows={slow}
          pageSize={20}
          empty={`No query was slow since ${cluster ? "the nodes" : "this node"} started.`}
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
