import type { ColdTier, Member } from "../../api/types";
import { bytes, localTime } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { Notice, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";

/** Shows the setting of the cold tier, its sizes, and the objects that cannot be read. */
export function Cold({ tier, nodes }: { tier: ColdTier; nodes: Member[] }) {
  const { location, after, other_locations, stored, leaving, returning, released, faults } = tier;
  const localBytes = nodes.reduce((sum, node) => sum + (node.data_bytes ?? 0), 0);
  return (
    <Card title="Cold tier" aside={<small>{location}</small>}>
      <Figures
        of={{
          "Blocks go cold": after ? `after ${after}` : "off",
          "Local, all copies": bytes(localBytes),
          Stored: bytes(stored.bytes),
          "Leaving the nodes": bytes(leaving.bytes),
          "Returning to the nodes": bytes(returning.bytes),
          "Awaiting deletion": bytes(released.bytes),
        }}
      />
      {other_locations.length > 0 && <small>Objects are also at {other_locations.join(", ")}.</small>}
      {faults.length > 0 && (
        <>
          <Notice tone="bad" title="Queries that need these objects fail.">
            <Prose text="Put them back or restore a backup. `sarsen cold discard` gives up their samples." />
          </Notice>
          <Table
            label="Lost cold objects"
            rows={faults}
            rowKey={(fault) => fault.object}
            pageSize={5}
            columns={[
              { title: "Object", cell: (fault) => <span class="series">{fault.object}</span> },
              { title: "Fault", cell: (fault) => fault.fault },
              { title: "Shard", numeric: true, cell: (fault) => fault.shard },
              { title: "From", cell: (fault) => localTime(fault.from_ms) },
              { title: "To", cell: (fault) => localTime(fault.to_ms) },
            ]}
          />
        </>
      )}
    </Card>
  );
}
