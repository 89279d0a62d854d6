import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import { seriesOf } from "../../api/prometheus";
import type { Member, NodeStatus } from "../../api/types";
import { bytes, capitalize, count, localTime, percent, plural, shortIds } from "../../lib/format";
import { Badge, Bar } from "../../parts/Card";
import { Prose, type Tone } from "../../parts/Notice";
import { POLL_MS } from "../../shell/status";
import { AdminOnly } from "../../shell/user";
import { type Change, operationsFor } from "./PlanDialog";

interface Memory {
  used?: number;
  limit?: number;
}

/** Returns a lookup of memory usage by node id. It queries the nodes' own metrics, because heartbeats omit memory. */
function useMemory(own: NodeStatus) {
  const query = '{__name__=~"sarsen_node_memory_bytes|sarsen_node_memory_limit_bytes"}';
  const answer = useLoad((signal) => api.queryOwn({ query }, signal), [], 5 * POLL_MS).data;
  const series = answer ? seriesOf(answer.data) : [];
  return (id: string): Memory => {
    const find = (name: string) =>
      Number(series.find(({ metric }) => metric.node === id && metric.__name__ === name)?.value?.[1]) ||
      undefined;
    return {
      used: (id === own.node && own.residentBytes) || find("sarsen_node_memory_bytes"),
      limit: find("sarsen_node_memory_limit_bytes"),
    };
  };
}

interface Props {
  nodes: Member[];
  leader: string | null;
  own: NodeStatus;
  onChange: (change: Change) => void;
}

/** The nodes, grouped by zone. */
export function Nodes({ nodes, leader, own, onChange }: Props) {
  const memoryOf = useMemory(own);
  const zones = [...new Set(nodes.map(({ zone }) => zone))];
  const tile = (node: Member) => (
    <article key={node.id} class={`tile ${toneOf(node)}`} aria-label={`Node ${shortIds(node.id)}`}>
      <div class="row">
        <strong class="series">{shortIds(node.id)}</strong>
        <Badge tone={toneOf(node)}>{node.empty && node.health === "up" ? "empty" : node.state}</Badge>
        {node.read_only && <Badge tone="warn">read-only</Badge>}
        {node.id === leader && <Badge>leader</Badge>}
        {node.id === own.node && <Badge>this node</Badge>}
      </div>
      <small>
        {/* The verdict and the events name a failed node by its cluster address. */}
        {node.health === "up" ? node.http_address : node.address} · {plural(node.shards, "shard")}
        {node.series != null && ` · ${count(node.series)} series`}
        {node.data_bytes != null && ` · ${bytes(node.data_bytes)}`}
      </small>
      {node.health === "up" && <Usage node={node} memory={memoryOf(node.id)} />}
      {node.down_since_ms && <strong>Not responding since {localTime(node.down_since_ms)}</strong>}
      {node.why && (
        <p>
          It <Prose text={node.why} />.
        </p>
      )}
      {node.snapshots && node.snapshots.count > 0 && (
        <p>
          {plural(node.snapshots.count, "snapshot")} with {bytes(node.snapshots.own_bytes)} that nothing else
          uses.
        </p>
      )}
      {node.filling && (
        <p>
          Receiving {plural(node.filling.copies, "copy", "copies")}, {bytes(node.filling.bytes)}.
        </p>
      )}
      {nodes.length > 1 && (
        <AdminOnly>
          <div class="row">
            {operationsFor(node).map((operation) => (
              <button key={operation} onClick={() => onChange({ operation, node })}>
                {capitalize(operation)}…
              </button>
            ))}
          </div>
        </AdminOnly>
      )}
    </article>
  );
  return (
    <div class="columns">
      {zones.map((zone) => (
        <div key={zone} class="stack tight">
          <h3>{zone ? `Zone ${zone}` : "No zone"}</h3>
          <div class="columns fill">{nodes.filter((node) => node.zone === zone).map(tile)}</div>
        </div>
      ))}
    </div>
  );
}

function toneOf({ health, state, impaired }: Member): Tone {
  if (health !== "up") return health === "suspect" ? "warn" : "bad";
  if (impaired) return "warn";
  return state === "up" ? "good" : "info";
}

function Usage({
  node: { disk, load, fullness },
  memory: { used, limit },
}: {
  node: Member;
  memory: Memory;
}) {
  const line = (name: string, share: number, text: string) => (
    <>
      <small>{name}</small>
      <Bar share={share} tone={share > 0.9 ? "warn" : "info"} />
      <span class="number">{text}</span>
    </>
  );
  // An older node reports no fullness.
  const series = fullness?.series;
  return (
    <div class="usage">
      {line(
        "Disk",
        disk ? 1 - disk.free_bytes / disk.total_bytes : 0,
        disk ? `${bytes(disk.free_bytes)} free` : "–",
      )}
      {line("Memory", used && limit ? used / limit : 0, used ? bytes(used) : "–")}
      {line("Series", series ?? 0, series == null ? "–" : percent(series))}
      {line("Load", load ?? 0, load == null ? "–" : percent(Math.min(load, 1)))}
    </div>
  );
}
