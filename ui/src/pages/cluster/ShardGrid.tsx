import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { Member, PlacedShard } from "../../api/types";
import { shortIds } from "../../lib/format";
import { Card } from "../../parts/Card";
import { Pending } from "../../parts/Notice";
import { POLL_MS } from "../../shell/status";

/** CSS classes by state. States differ in pattern as well as in colour. */
const CLASSES = {
  complete: "good",
  filling: "info striped",
  leaving: "plain striped",
  "under-replicated": "warn half",
  unavailable: "bad hollow",
  "no copy": "",
};

type State = keyof typeof CLASSES;

function shardState({ state }: PlacedShard): State {
  if (state === "ok") return "complete";
  return state === "under_replicated" ? "under-replicated" : "unavailable";
}

function copyState(shard: PlacedShard, node: Member): State {
  const state = shard.replicas.find((replica) => replica.node === node.id)?.state;
  if (!state) return "no copy";
  if (node.health !== "up") return "unavailable";
  if (state === "available" || state === "arrived") return "complete";
  return state === "leaving" ? "leaving" : "filling";
}

function Row({ name, states }: { name: string; states: State[] }) {
  const totals = [...new Set(states)].map(
    (state) => `${states.filter((other) => other === state).length} ${state}`,
  );
  return (
    <>
      <small class="series">{name}</small>
      <div role="img" aria-label={`${name}: ${totals.join(", ")}`}>
        {states.map((state, shard) => (
          <i class={`cell ${CLASSES[state]}`} title={`Shard ${shard}: ${state}`} />
        ))}
      </div>
    </>
  );
}

/** A grid with one column per shard and one row per node. The first row shows each shard's overall state. */
export function ShardGrid({ nodes }: { nodes: Member[] }) {
  const placement = useLoad(api.placement, [], POLL_MS);
  const shards = placement.data?.shards;
  const legend = (
    <div class="row key">
      {Object.entries(CLASSES).map(([state, look]) => (
        <small>
          <i class={`cell ${look}`} />
          {state}
        </small>
      ))}
    </div>
  );
  return (
    <Card title="Shards and copies" aside={legend}>
      <Pending of={placement} />
      {shards && (
        <div class="shards scrolls" tabIndex={0}>
          <Row name="Shards" states={shards.map(shardState)} />
          {nodes.map((node) => (
            <Row name={shortIds(node.id)} states={shards.map((shard) => copyState(shard, node))} />
          ))}
        </div>
      )}
    </Card>
  );
}
