import { useState } from "preact/hooks";
import { count } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { Notice, Prose } from "../../parts/Notice";
import type { ClusterPageProps } from "../../shell/status";
import { AdminOnly } from "../../shell/user";
import { Backups } from "./Backups";
import { Cold } from "./Cold";
import { Events } from "./Events";
import { Healing } from "./Healing";
import { MemoryShares } from "./Memory";
import { Moves } from "./Moves";
import { Nodes } from "./Nodes";
import { type Change, PlanDialog } from "./PlanDialog";
import { ShardGrid } from "./ShardGrid";

export function ClusterPage({ cluster, node, verdict }: ClusterPageProps) {
  const [change, setChange] = useState<Change>();
  const { shards, autopilot } = cluster;
  const nodes = cluster.nodes.toSorted(
    (a, b) => a.zone.localeCompare(b.zone) || a.address.localeCompare(b.address),
  );
  const changes = (
    <div class="row">
      <button onClick={() => setChange({ operation: "rebalance" })}>Rebalance…</button>
      <button onClick={() => setChange({ operation: "replication-factor" })}>Number of copies…</button>
    </div>
  );
  return (
    <>
      <section class={`verdict ${verdict.tone}`} aria-label="Safety">
        <h2 class="dot">{verdict.title}</h2>
        <p>
          <Prose text={verdict.text} />.
        </p>
        <Figures
          of={{
            "Nodes answering": `${nodes.filter(({ health }) => health === "up").length} of ${nodes.length}`,
            "Fewest live copies": `${shards.min_copies} of ${cluster.replication_factor}`,
            "Under-replicated shards": `${shards.under_replicated} of ${shards.total}`,
            "Shards unavailable": shards.unavailable,
            "Samples per second": count(nodes.reduce((sum, one) => sum + (one.samples_per_second ?? 0), 0)),
            Autopilot: autopilot.paused
              ? "paused"
              : autopilot.lease
                ? `delegated to ${autopilot.lease.holder}`
                : "on",
          }}
        />
      </section>
      {!cluster.leader && (
        <Notice tone="warn" title="The control plane has no leader.">
          Changes to nodes and settings are blocked until one is elected.
        </Notice>
      )}
      {autopilot.held && (
        <Notice tone="warn" title="The copies of a lost node are not being rebuilt:">
          <Prose text={autopilot.held} />
        </Notice>
      )}
      {cluster.headroom && nodes.length > 1 && (
        <Notice
          tone={[cluster.headroom.node, cluster.headroom.zone].includes("no_room") ? "warn" : "info"}
          title="Headroom:"
        >
          <Prose text={cluster.headroom.summary} />.
        </Notice>
      )}
      {/* An older node gives no advice. */}
      {cluster.advice?.map((text) => (
        <Notice key={text} tone="info" title="Advice:">
          <Prose text={text} />.
        </Notice>
      ))}
      {(cluster.moves.copies > 0 || (nodes.length > 1 && cluster.waits_for.length > 0)) && (
        <Moves cluster={cluster} />
      )}
      <Card title="Nodes" aside={<AdminOnly>{changes}</AdminOnly>}>
        <Nodes nodes={nodes} leader={cluster.leader} own={node} onChange={setChange} />
      </Card>
      <ShardGrid nodes={nodes} />
      {/* An older node reports no backups. */}
      {cluster.backups && <Backups backups={cluster.backups} />}
      {cluster.cold && <Cold tier={cluster.cold} nodes={nodes} />}
      <Events />
      {/* An older node reports no budget. */}
      {node.memory?.budgetBytes > 0 && <MemoryShares memory={node.memory} />}
      <Healing cluster={cluster} />
      {change && <PlanDialog change={change} cluster={cluster} onClose={() => setChange(undefined)} />}
    </>
  );
}
