import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useAction, useLoad } from "../../api/hooks";
import type { Job } from "../../api/types";
import { bytes, count, elapsed, localTime, shortIds } from "../../lib/format";
import { link } from "../../lib/route";
import { Badge, Card, Figures } from "../../parts/Card";
import { Dialog } from "../../parts/Dialog";
import { Failure, Notice, Pending, Prose } from "../../parts/Notice";
import { Table } from "../../parts/Table";
import { type ClusterPageProps, POLL_MS } from "../../shell/status";
import { AdminOnly } from "../../shell/user";
import { Moves } from "./Moves";

const TONES = {
  running: "info",
  paused: "warn",
  done: "good",
  cancelled: "plain",
  failed: "bad",
  unknown: "plain",
} as const;

const isActive = ({ state }: Job) => state === "running" || state === "paused";

export function JobsPage({ cluster }: ClusterPageProps) {
  const jobs = useLoad(api.jobs, [], POLL_MS);
  if (!jobs.data) return <Pending of={jobs} />;
  // Take active jobs from the same response as the moves below, so that their numbers agree.
  const active = cluster.jobs.filter(isActive);
  return (
    <>
      <Failure error={jobs.error} />
      {active.map((job) => (
        <ActiveJob key={job.id} job={job} />
      ))}
      {active.length === 0 && (
        <Notice tone="plain">
          No job is running. Changing a node on the <a href={link("cluster")}>Cluster page</a> starts one.
        </Notice>
      )}
      <Moves cluster={cluster} shownJobs={active} />
      <Card title="Finished jobs">
        <Table
          label="Finished jobs"
          rows={jobs.data.filter((job) => !isActive(job)).reverse()}
          empty="None yet."
          columns={[
            { title: "Job", cell: (job) => `${job.id}: ${shortIds(job.what)}` },
            {
              title: "Outcome",
              cell: (job) => (
                <>
                  <Badge tone={TONES[job.state]}>{job.state}</Badge> {job.error}
                </>
              ),
            },
            { title: "By", cell: (job) => job.by },
            { title: "Copies", numeric: true, cell: (job) => count(job.copies) },
            { title: "Data", numeric: true, cell: (job) => bytes(job.bytes) },
            { title: "Started", numeric: true, cell: (job) => localTime(job.created_ms) },
            {
              title: "Took",
              numeric: true,
              cell: (job) => job.finished_ms && elapsed((job.finished_ms - job.created_ms) / 1000),
            },
          ]}
        />
      </Card>
    </>
  );
}

function ActiveJob({ job }: { job: Job }) {
  const [cancelling, setCancelling] = useState(false);
  const action = useAction();
  const isPaused = job.state === "paused";
  function change(step: "pause" | "resume" | "cancel") {
    setCancelling(false);
    action.run(() => api.changeJob(job.id, step));
  }
  const buttons = (
    <div class="row">
      <Badge tone={TONES[job.state]}>{job.phase}</Badge>
      <AdminOnly>
        {" "}
        <button onClick={() => change(isPaused ? "resume" : "pause")}>{isPaused ? "Resume" : "Pause"}</button>
        <button class="danger" onClick={() => setCancelling(true)}>
          Cancel…
        </button>
      </AdminOnly>
    </div>
  );
  return (
    <Card title={`Job ${job.id}: ${shortIds(job.what)}`} aside={buttons}>
      <progress aria-label="Progress" max={100} value={job.percent ?? 0} />
      <Figures
        of={{
          Done: job.percent === null ? null : `${Math.floor(job.percent)} %`,
          Copies: `${job.copies - (job.copies_left ?? job.copies)} of ${job.copies}`,
          Data: `${bytes(job.bytes - (job.bytes_left ?? job.bytes))} of ${bytes(job.bytes)}`,
          Rate: job.bytes_per_second && `${bytes(job.bytes_per_second)}/s`,
          "Time left": job.eta_s ? elapsed(job.eta_s) : null,
        }}
      />
      <small>
        Started {localTime(job.created_ms)} by {job.by}
      </small>
      {job.waits_for && (
        <Notice tone="warn" title="Waiting:">
          <Prose text={job.waits_for} />
        </Notice>
      )}
      <Failure error={action.error} />
      {cancelling && (
        <Dialog
          title={`Cancel job ${job.id}`}
          onClose={() => setCancelling(false)}
          action={
            <button class="danger" onClick={() => change("cancel")}>
              Cancel the job
            </button>
          }
        >
          <p>
            The job is undone as far as possible, and copies move back. A node that was already removed cannot
            be restored.
          </p>
        </Dialog>
      )}
    </Card>
  );
}
