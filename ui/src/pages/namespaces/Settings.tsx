// The form for the settings of a namespace, and the dialogs that confirm a change.

import { useContext, useState } from "preact/hooks";
import { api } from "../../api/client";
import { useAction, useLoad } from "../../api/hooks";
import type { Namespace, RelabelPreview } from "../../api/types";
import { bytes, count, plural } from "../../lib/format";
import { setParams } from "../../lib/route";
import { Card } from "../../parts/Card";
import { Select } from "../../parts/controls";
import { Dialog } from "../../parts/Dialog";
import { Failure, Notice, Pending } from "../../parts/Notice";
import { Table } from "../../parts/Table";
import { IsAdmin } from "../../shell/user";
import { RolledUpTimes, RollupEffects } from "./Rollups";

const CONSISTENCIES = { one: "one copy", majority: "a majority", all: "all copies" };
const DURABILITIES = { fsync: "after fsync", interval: "immediately; a power failure can lose 200 ms" };

type Setting = Exclude<keyof Namespace, "name" | "elected" | "downsampled_until" | "rolled_up">;

export function Settings({ namespace, onApplied }: { namespace: Namespace; onApplied: () => void }) {
  // Send only the edited settings, so that concurrent changes to other settings are kept.
  const [edits, setEdits] = useState<Partial<Namespace>>({});
  const isAdmin = useContext(IsAdmin);
  const [reviewing, setReviewing] = useState(false);
  const [deleting, setDeleting] = useState(false);
  const field = (setting: Setting) => ({
    value: edits[setting] ?? namespace[setting] ?? "",
    onChange: (value: string) => setEdits({ ...edits, [setting]: value }),
  });
  function text(setting: Setting, label: string, placeholder = "off", Input: "input" | "textarea" = "input") {
    const { value, onChange } = field(setting);
    const onInput = (event: Event) => onChange((event.currentTarget as HTMLInputElement).value);
    return (
      <label>
        {label}
        <Input placeholder={placeholder} value={value} onInput={onInput} />
      </label>
    );
  }
  const review = (event: Event) => {
    event.preventDefault();
    setReviewing(true);
  };
  const finish = () => {
    setReviewing(false);
    setEdits({});
    onApplied();
  };
  return (
    <Card title={`Namespace ${namespace.name}`}>
      <form onSubmit={review}>
        <fieldset class="fields" disabled={!isAdmin}>
          {text("retention", "Retention", "30d, or forever")}
          <Select<string> label="Acknowledge writes" options={DURABILITIES} {...field("durability")} />
          <Select<string> label="Write consistency" options={CONSISTENCIES} {...field("write_consistency")} />
          <Select<string> label="Read consistency" options={CONSISTENCIES} {...field("read_consistency")} />
          {text("series_max", "Active series", "no limit")}
          {text("samples_per_second_max", "Samples a second", "no limit")}
          {text("query_concurrency_max", "Concurrent queries", "no limit")}
          {text("query_samples_max", "Samples in a query", "no limit")}
          {text("ha_replica_label", "Replica label")}
          {text("ha_group_labels", "Group labels", "cluster")}
          {text("dedup_interval", "Deduplication interval")}
          {text("graphite_steps", "Steps for Graphite", "inferred. Example: stats.**:10s")}
          {text("downsample", "Downsampling", "off, or 5m:1y,1h:5y")}
          {text("retention_rules", "Series that expire sooner", 'off. Example: {env="dev"}:7d', "textarea")}
          {text(
            "rollups",
            "Rollups",
            "off. Example: [{metrics: http_.*, without: [pod], keep_raw: 2d}]",
            "textarea",
          )}
          {text(
            "write_relabel_configs",
            "Relabelling rules",
            "off. Example: [{action: labeldrop, regex: pod}]",
            "textarea",
          )}
          {isAdmin && (
            <div class="row">
              <button class="primary" disabled={Object.keys(edits).length === 0}>
                Review changes
              </button>
              {namespace.name !== "default" && (
                <button type="button" class="danger" onClick={() => setDeleting(true)}>
                  Delete…
                </button>
              )}
            </div>
          )}
        </fieldset>
      </form>
      {namespace.rolled_up && <RolledUpTimes times={namespace.rolled_up} />}
      {deleting && <Delete name={namespace.name} onClose={() => setDeleting(false)} onDeleted={onApplied} />}
      {reviewing && (
        <Review name={namespace.name} edits={edits} onClose={() => setReviewing(false)} onApplied={finish} />
      )}
    </Card>
  );
}

export function Review(props: {
  name: string;
  edits: Partial<Namespace>;
  onClose: () => void;
  onApplied: () => void;
}) {
  const { name, edits } = props;
  const preview = useLoad(() => api.applyNamespace(name, edits, true), [name, edits]);
  const action = useAction(props.onApplied);
  const { changes, created, hides, removes, summaries, relabeling, rollups } = preview.data ?? {};
  const apply = (
    <button
      class="primary"
      disabled={!(changes?.length || created?.length) || action.busy}
      onClick={() => action.run(() => api.applyNamespace(name, edits, false))}
    >
      Apply
    </button>
  );
  return (
    <Dialog title={`${created?.length ? "Create" : "Change"} ${name}`} onClose={props.onClose} action={apply}>
      <Pending of={preview} />
      {changes && (
        <Table
          label="Changes"
          rows={changes}
          empty={created?.length ? "It starts with the settings of default." : "Nothing would change."}
          columns={[
            { title: "Setting", cell: (change) => change.setting },
            { title: "From", cell: (change) => change.from },
            { title: "To", cell: (change) => change.to },
          ]}
        />
      )}
      {relabeling && <Relabeling {...relabeling} />}
      {rollups && <RollupEffects previews={rollups} />}
      {summaries?.map((tier) => (
        <small>
          {tier.period} of {tier.resolution} summaries will take about {bytes(tier.bytes)} on this node.
        </small>
      ))}
      {hides &&
        removes?.map((one) => (
          <Notice
            tone="warn"
            title={
              hides.is_downsampled
                ? "Summaries will replace older samples."
                : hides.is_rolled_up
                  ? "Rollups will replace older raw samples."
                  : "Older samples are hidden immediately."
            }
          >
            The cluster has {one.is_estimate && "about "}
            {plural(one.samples, "such sample")}
            {one.summaries > 0 && ` and ${count(one.summaries)} such summaries`}.{" "}
            {one.lost_from &&
              `Nothing remains of ${plural(one.lost_samples, "sample")} from ${one.lost_from} to ${one.lost_to}. `}
            They are permanently removed after {hides.removed_after} of running time. Until then,{" "}
            <code>{one.undo}</code> brings them back.
          </Notice>
        ))}
      <Failure error={action.error} />
    </Dialog>
  );
}

function Relabeling({ series, is_sample, rules, merged, unnamed }: RelabelPreview) {
  return (
    <>
      <Table
        label="Effect of the rules"
        rows={rules.map((rule, index) => ({ ...rule, number: index + 1 }))}
        columns={[
          { title: "Rule", cell: (rule) => rule.number },
          { title: "Drops", numeric: true, cell: (rule) => count(rule.dropped) },
          { title: "Changes", numeric: true, cell: (rule) => count(rule.changed) },
          { title: "Example", cell: (rule) => <span class="series">{rule.examples[0]}</span> },
        ]}
      />
      <small>
        Of {is_sample ? "a random" : "the"} {count(series)} series of the last hour.
      </small>
      {merged > 0 && (
        <Notice tone="warn">{count(merged)} get the labels of another series, and their samples mix.</Notice>
      )}
      {unnamed > 0 && (
        <Notice tone="warn">{count(unnamed)} lose their metric name, and are not stored.</Notice>
      )}
    </>
  );
}

function Delete({ name, onClose, onDeleted }: { name: string; onClose: () => void; onDeleted: () => void }) {
  const [typed, setTyped] = useState("");
  const action = useAction(() => {
    setParams({ name: "default" });
    onDeleted();
  });
  const confirm = (
    <button
      class="danger"
      disabled={typed !== name || action.busy}
      onClick={() => action.run(() => api.deleteNamespace(name))}
    >
      Delete
    </button>
  );
  return (
    <Dialog title={`Delete ${name}`} onClose={onClose} action={confirm}>
      <Notice tone="warn">All its series are deleted from all nodes. This cannot be undone.</Notice>
      <label>
        Type its name
        <input value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
      </label>
      <Failure error={action.error} />
    </Dialog>
  );
}
