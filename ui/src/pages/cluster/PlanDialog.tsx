import { useState } from "preact/hooks";
import { api, type Operation } from "../../api/client";
import { useAction, useLoad } from "../../api/hooks";
import type { ClusterStatus, Member, OperationRequest, Plan } from "../../api/types";
import { bytes, capitalize, count, elapsed, percent, plural, shortIds } from "../../lib/format";
import { link } from "../../lib/route";
import { Figures } from "../../parts/Card";
import { Select } from "../../parts/controls";
import { Dialog } from "../../parts/Dialog";
import { Failure, Notice, Pending, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";

export interface Change {
  operation: Operation;
  node?: Member;
}

const EFFECTS: Record<Operation, string> = {
  add: "The node gets its share of the copies.",
  drain: "The node's copies move to other nodes. It stays a member and can be added again.",
  heal: "The node's copies are rebuilt on other nodes now. It can rejoin later.",
  remove: "The node's copies move to other nodes. It is then permanently removed, and its process exits.",
  replace:
    "A node that was started with `--join` and `--standby` takes this node's copies. This node is then permanently removed.",
  rebalance: "Copies move until the nodes are balanced.",
  "replication-factor": "Every shard gets this number of copies.",
};

const FACTORS = { 1: "1", 2: "2", 3: "3", 4: "4", 5: "5" };

export function operationsFor({ health, member_state }: Member): Operation[] {
  if (health === "down") return ["heal", "replace", "remove"];
  return member_state === "up" ? ["drain", "replace", "remove"] : ["add", "remove"];
}

/** Previews a cluster operation. The user can start it only after its plan is displayed. */
export function PlanDialog(props: { change: Change; cluster: ClusterStatus; onClose: () => void }) {
  const { operation, node } = props.change;
  const standbys = props.cluster.nodes.filter(({ member_state }) => member_state === "joining");
  const [chosenReplacement, setReplacement] = useState<string>();
  const [factor, setFactor] = useState(String(props.cluster.replication_factor));
  const [lost, setLost] = useState(false);
  const replacement = chosenReplacement ?? standbys[0]?.id;
  const isFinal = operation === "remove" || operation === "replace";

  let request: Partial<OperationRequest> = { node: node?.id, lost };
  if (operation === "replace") request = { old: node?.id, new: replacement, lost };
  if (operation === "replication-factor") request = { factor: Number(factor) };

  const preview = useLoad(async () => {
    if (operation === "replace" && !replacement) throw new Error("No standby node is available.");
    return (await api.plan(operation, request)).plan;
  }, [request]);
  const plan = preview.error ? undefined : preview.data;
  const action = useAction(() => (location.hash = link("jobs")));

  async function start() {
    try {
      // With `epoch`, the node rejects a stale plan, and the dialog shows a new one.
      // Omit it while shards are moving, because it then changes too often for any request to succeed.
      await api.start(operation, { ...request, epoch: props.cluster.shards.moving ? null : plan?.epoch });
    } catch (error) {
      preview.reload();
      throw error;
    }
  }

  const title = capitalize(operation.replace("-", " ")) + (node ? ` ${shortIds(node.id)}` : "");
  const confirm = (
    <button
      class={isFinal ? "danger" : "primary"}
      disabled={!plan || preview.loading || action.busy}
      onClick={() => action.run(start)}
    >
      {isFinal ? `${title} permanently` : "Start"}
    </button>
  );
  return (
    <Dialog title={title} onClose={props.onClose} action={confirm}>
      <p>
        <Prose text={EFFECTS[operation]} />
      </p>
      {operation === "replace" && replacement && (
        <Select
          label="New node"
          value={replacement}
          onChange={setReplacement}
          options={Object.fromEntries(
            standbys.map(({ id, address }) => [id, `${shortIds(id)} (${address})`]),
          )}
        />
      )}
      {operation === "replication-factor" && (
        <Select<string>
          label="Copies"
          value={factor}
          options={{ ...FACTORS, [factor]: factor }}
          onChange={setFactor}
        />
      )}
      {isFinal && node?.health === "down" && (
        <label>
          <input type="checkbox" checked={lost} onChange={() => setLost(!lost)} />
          The node will never return: remove it now, and rebuild its copies from other nodes
        </label>
      )}
      <Pending of={preview} />
      {plan && <PlanDetails plan={plan} />}
      <Failure error={action.error} />
    </Dialog>
  );
}

function PlanDetails({ plan }: { plan: Plan }) {
  const time = plan.expected_s
    ? `${plan.expected_by === "limit" ? "at least" : "about"} ${elapsed(plan.expected_s)}`
    : null;
  return (
    <>
      <Figures
        of={{
          "Copies to make": count(plan.copies),
          Data: bytes(plan.bytes),
          Time: time,
          "Fewest live copies meanwhile": plan.fewest_live_copies,
          "Fullest node afterwards":
            plan.fullest && `${percent(plan.fullest.share)} of its ${plan.fullest.resource}`,
        }}
      />
      {plan.shortfall && (
        <Notice tone="warn">
          <Prose text={capitalize(plan.shortfall)} />
        </Notice>
      )}
      {plan.warnings?.map((text) => (
        <Notice tone="warn">
          <Prose text={capitalize(text)} />.
        </Notice>
      ))}
      {plan.stranded_shards.length > 0 && (
        <Notice tone="bad">
          Shards {plan.stranded_shards.join(", ")} have no live copy to rebuild from.
        </Notice>
      )}
      {plan.other_moves > 0 && (
        <small>{plural(plan.other_moves, "more move is", "more moves are")} made for other reasons.</small>
      )}
      <Table
        label="Planned moves"
        rows={plan.moves}
        pageSize={8}
        empty="Nothing would move."
        columns={[
          { title: "Shard", cell: (move) => move.shard },
          { title: "From", cell: (move) => shortIds(move.from ?? "–") },
          { title: "To", cell: (move) => shortIds(move.to ?? "–") },
          { title: "Why", cell: (move) => shortIds(move.why) },
          { title: "Size", numeric: true, cell: (move) => bytes(move.bytes) },
        ]}
      />
    </>
  );
}
