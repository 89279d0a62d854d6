import { useContext } from "preact/hooks";
import { api } from "../../api/client";
import { useAction } from "../../api/hooks";
import type { ClusterStatus, Job } from "../../api/types";
import { bytes, count, elapsed } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { Select } from "../../parts/controls";
import { Failure, Notice, Prose } from "../../parts/Notice";
import { IsAdmin } from "../../shell/user";

const THROTTLES = [0, 1, 4, 16, 64, 256, 1024].map((mebibytes) => mebibytes * 2 ** 20);

interface Props {
  cluster: ClusterStatus;
  /** Jobs that are on the same page. They already show the rate, the time left and the reason to wait. */
  shownJobs?: Job[];
}

/** Shows the cluster's remaining shard moves, and the throttle that applies to all jobs. */
export function Moves({ cluster: { moves, shards, waits_for }, shownJobs = [] }: Props) {
  const isAdmin = useContext(IsAdmin);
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
      aside={
        isAdmin ? (
          <Select label="Throttle" value={String(limit)} options={options} onChange={throttle} />
        ) : (
          <small>Throttle: {options[limit]}</small>
        )
      }
    >
      <Figures
        of={{
          "Shards moving": shards.moving,
          "Copies left": count(moves.copies),
          "Data left": bytes(moves.bytes),
          ...(shownJobs.length === 0 && {
            Rate: moves.bytes_per_second && `${bytes(moves.bytes_per_second)}/s`,
            "Time left": moves.eta_s ? elapsed(moves.eta_s) : null,
          }),
        }}
      />
      {waits_for
        .filter((text) => !shownJobs.some((job) => job.waits_for === text))
        .map((text) => (
          <Notice tone="warn" title="Waiting:">
            <Prose text={text} />
          </Notice>
        ))}
      <Failure error={action.error} />
    </Card>
  );
}
