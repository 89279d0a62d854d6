import type { ClusterStatus } from "../../api/types";
import { bytes, count, elapsed, shortIds } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { Table } from "../../parts/Table";

/** Shows repair, hint and damage statistics. Details are available only for the node that serves the page. */
export function Healing({ cluster: { repair, hints, damage, gaps, nodes } }: { cluster: ClusterStatus }) {
  const scope = <small>On this node</small>;
  return (
    <div class="columns">
      <Card title="Repair" aside={scope}>
        <Figures
          of={{
            "Checks due": count(repair.running + repair.waiting),
            "Ranges differing": count(repair.divergent_now),
            "Samples added": count(repair.rows_appended),
          }}
        />
        <small>
          Copies are compared continuously.
          {repair.eta_ms > 0 && ` This round ends in about ${elapsed(repair.eta_ms / 1000)}.`}
        </small>
      </Card>
      <Card title="Hints" aside={scope}>
        <Figures
          of={{
            Waiting: bytes(hints.bytes),
            Delivered: count(hints.replayed),
            "Left to repair": count(hints.dropped),
          }}
        />
        <small>
          Writes kept for nodes that missed them.
          {hints.nodes.map((node) => ` ${bytes(node.bytes)} for ${shortIds(node.id)}.`)}
        </small>
      </Card>
      <Card title="Damage">
        <Figures
          of={{
            "Ranges on this node": count(damage.length),
            "Nodes with damage": nodes.filter((node) => node.damaged).length,
            "Times with gaps": count(gaps.length),
          }}
        />
        <small>Damaged samples are fetched from other copies. In a gap, they may be lost.</small>
        {damage.length > 0 && (
          <Table
            label="Damage"
            rows={damage}
            pageSize={5}
            columns={[
              { title: "Shard", cell: (place) => place.shard },
              { title: "Found", cell: (place) => place.what },
            ]}
          />
        )}
      </Card>
    </div>
  );
}
