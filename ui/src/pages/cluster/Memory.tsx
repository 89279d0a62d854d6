import type { Memory } from "../../api/types";
import { bytes, capitalize, percent } from "../../lib/format";
import { Bar, Card } from "../../parts/Card";
import { Table } from "../../parts/Table";

const CONTENTS: Record<string, string> = {
  head: "recent samples, their series and their index",
  caches: "data that can be read again",
  maintenance: "flushes, compaction, replay and repair",
  writes: "write requests in progress",
  queries: "read requests in progress",
  other: "connections, fragmentation and everything else",
};

/** Shows how the node that serves the page uses its memory budget. */
export function MemoryShares({ memory: { budgetBytes, shares } }: { memory: Memory }) {
  const used = shares.reduce((sum, share) => sum + share.usedBytes, 0);
  const total = `${bytes(used)} of ${bytes(budgetBytes)} (${percent(used / budgetBytes)}) on this node`;
  return (
    <Card title="Memory" aside={<small>{total}</small>}>
      <Table
        label="Memory"
        rows={shares}
        columns={[
          {
            title: "Share",
            cell: ({ name }) => (
              <>
                {capitalize(name)} <small>{CONTENTS[name]}</small>
              </>
            ),
          },
          {
            title: "Used",
            numeric: true,
            cell: ({ usedBytes, limitBytes }) => (
              <>
                {bytes(usedBytes)}
                <Bar share={usedBytes / limitBytes} />
              </>
            ),
          },
          { title: "Limit", numeric: true, cell: (share) => bytes(share.limitBytes) },
        ]}
      />
      <small>The shares compete for one budget, so their limits add up to more than it.</small>
    </Card>
  );
}
