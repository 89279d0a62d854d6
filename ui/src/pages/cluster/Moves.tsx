import { api } from "../../api/client";
import { useAction } from "../../api/hooks";
import type { ClusterStatus } from "../../api/types";
import { bytes, count, elapsed } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { Select } from "../../parts/controls";
import { Failure, Notice, Prose } from "../../parts/Notice";

const THROTTLES = [0, 1, 4, 16, 64, 256, 1024].map((mebibytes) => mebibytes * 2 ** 20);

/** Shows the cluster's remaining shard moves, and the throttle that applies to all jobs. */
export function Moves({ cluster: { moves, shards, waits_for } }: { cluster: ClusterStatus }) {
  const action = useAction();
  const limit = moves.limit_bytes_per_second ?? 0;
  const options = Object.fromEntries(
    [...THROTTLES, limit].map((rate) => [rate, rate ? `${bytes(rate)}/s per node` : "as configured"]),
  );
  const throttle = (rate: string) =>
    action.run(() => api.throttle({ bytes_per_second: Number(rate) || null }));
  return (
    <Card
      title="Moves"
      aside={<Select label="Throttle" value={String(limit)} options={options} onChange={throttle} />}
    >
      <Figures
        of={{
          "Shards moving": shards.moving,
          "Copies left": count(moves.copies),
          "Data left": bytes(moves.bytes),
          Rate: moves.bytes_per_second && `${bytes(moves.bytes_per_second)}/s`,
          "Time left": moves.eta_s ? elapsed(moves.eta_s) : null,
        }}
      />
      {waits_for.map((text) => (
        <Notice tone="warn" title="Waiting:">
          <Prose text={text} />
        </Notice>
      ))}
      <Failure error={action.error} />
    </Card>
  );
}
