import type { ClusterStatus } from "../../api/types";
import { bytes, elapsed, localTime } from "../../lib/format";
import { Badge, Card, Figures } from "../../parts/Card";
import { Notice, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";

/** Shows the last good backup, the schedule and the recent backup jobs. */
export function Backups({ backups }: { backups: ClusterStatus["backups"] }) {
  const { last, last_is_missing, schedule, jobs } = backups;
  const age = last ? `${elapsed(Math.max(Date.now() - last.started_ms, 1000) / 1000)} ago` : "none";
  return (
    <Card title="Backups" aside={<small>{schedule?.location ?? last?.location}</small>}>
      <Figures
        of={{
          "Last good backup": last_is_missing ? <span class="toned bad">missing</span> : age,
          Size: last && !last_is_missing ? bytes(last.bytes) : null,
          Schedule: schedule ? `every ${elapsed(schedule.interval_s)}` : "off",
          Kept: schedule && (schedule.keep ? `at most ${schedule.keep}` : "all"),
        }}
      />
      {last_is_missing && (
        <Notice tone="bad">
          The backup from {age} was in a folder of a node that is gone. Make a new one with{" "}
          <code>sarsen backup create</code>.
        </Notice>
      )}
      {jobs.length === 0 ? (
        <small>
          <Prose text="Make one with `sarsen backup create`, or regularly with `sarsen backup schedule`." />
        </small>
      ) : (
        <Table
          label="Backup jobs"
          rows={jobs.toReversed()}
          rowKey={(job) => job.id}
          pageSize={5}
          columns={[
            { title: "Task", cell: (job) => job.task },
            { title: "Started", cell: (job) => localTime(job.started_ms) },
            {
              title: "State",
              cell: (job) => <Badge tone={job.state === "failed" ? "bad" : "plain"}>{job.state}</Badge>,
            },
            {
              title: "Shards",
              numeric: true,
              cell: (job) => job.shards > 0 && `${job.shards_done} of ${job.shards}`,
            },
            { title: "Transferred", numeric: true, cell: (job) => bytes(job.transferred_bytes) },
            {
              title: "Problems",
              cell: (job) => <Prose text={[...job.problems, ...job.waits_for].join("; ")} />,
            },
          ]}
        />
      )}
    </Card>
  );
}
