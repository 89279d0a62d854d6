import { useContext, useState } from "preact/hooks";
import { api } from "../api/client";
import { useAction, useLoad } from "../api/hooks";
import type { Namespace } from "../api/types";
import { bytes, count, plural } from "../lib/format";
import { Card, Figures } from "../parts/Card";
import { matches, Search, Select } from "../parts/controls";
import { Dialog } from "../parts/Dialog";
import { Failure, Notice, Pending } from "../parts/Notice";
import { Table } from "../parts/Table";
import { POLL_MS } from "../shell/status";
import { IsAdmin } from "../shell/user";

const CONSISTENCIES = { one: "one copy", majority: "a majority", all: "all copies" };
const DURABILITIES = { fsync: "after fsync", interval: "immediately; a power failure can lose 200 ms" };

export function NamespacesPage() {
  const storage = useLoad(api.storage, [], 30 * POLL_MS).data;
  const namespaces = useLoad(api.namespaces, [], 5 * POLL_MS);
  return (
    <>
      <Pending of={namespaces} />
      {namespaces.data?.map((namespace) => (
        <Settings key={namespace.name} namespace={namespace} onApplied={namespaces.reload} />
      ))}
      {storage && (
        <Card title="Stored on this node">
          <Figures
            of={{
              "Series in memory": count(storage.series),
              Samples: count(storage.headSamples + storage.blockSamples),
              Blocks: count(storage.blocks),
              "Size of blocks": bytes(storage.blockBytes),
            }}
          />
        </Card>
      )}
      <Limits />
    </>
  );
}

function Settings({ namespace, onApplied }: { namespace: Namespace; onApplied: () => void }) {
  // Send only the edited settings, so that concurrent changes to other settings are kept.
  const [edits, setEdits] = useState<Partial<Namespace>>({});
  const isAdmin = useContext(IsAdmin);
  const [reviewing, setReviewing] = useState(false);
  const field = (setting: "retention" | "durability" | `${"read" | "write"}_consistency`) => ({
    value: edits[setting] ?? namespace[setting],
    onChange: (value: string) => setEdits({ ...edits, [setting]: value }),
  });
  const retention = field("retention");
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
          <label>
            Retention
            <input
              placeholder="30d, or forever"
              value={retention.value}
              onInput={(event) => retention.onChange(event.currentTarget.value)}
            />
          </label>
          <Select<string> label="Acknowledge writes" options={DURABILITIES} {...field("durability")} />
          <Select<string> label="Write consistency" options={CONSISTENCIES} {...field("write_consistency")} />
          <Select<string> label="Read consistency" options={CONSISTENCIES} {...field("read_consistency")} />
          {isAdmin && (
            <button class="primary" disabled={Object.keys(edits).length === 0}>
              Review changes
            </button>
          )}
        </fieldset>
      </form>
      {reviewing && (
        <Review name={namespace.name} edits={edits} onClose={() => setReviewing(false)} onApplied={finish} />
      )}
    </Card>
  );
}

function Review(props: {
  name: string;
  edits: Partial<Namespace>;
  onClose: () => void;
  onApplied: () => void;
}) {
  const { name, edits } = props;
  const preview = useLoad(() => api.applyNamespace(name, edits, true), [name, edits]);
  const action = useAction(props.onApplied);
  const { changes, hides } = preview.data ?? {};
  const apply = (
    <button
      class="primary"
      disabled={!changes?.length || action.busy}
      onClick={() => action.run(() => api.applyNamespace(name, edits, false))}
    >
      Apply
    </button>
  );
  return (
    <Dialog title={`Change ${name}`} onClose={props.onClose} action={apply}>
      <Pending of={preview} />
      {changes && (
        <Table
          label="Changes"
          rows={changes}
          empty="Nothing would change."
          columns={[
            { title: "Setting", cell: (change) => change.setting },
            { title: "From", cell: (change) => change.from },
            { title: "To", cell: (change) => change.to },
          ]}
        />
      )}
      {hides && (
        <Notice tone="warn" title="Older samples are hidden immediately.">
          This node has {plural(hides.samples, "such sample")}. They are permanently removed after{" "}
          {hides.removed_after} of running time. Until then, a longer retention brings them back.
        </Notice>
      )}
      <Failure error={action.error} />
    </Dialog>
  );
}

function Limits() {
  const flags = useLoad(api.flags, []);
  const [search, setSearch] = useState("");
  const limits = Object.entries(flags.data ?? {}).filter(
    ([key]) => /^(limits\.|retention_)/.test(key) && matches(key, search),
  );
  return (
    <Card title="Limits" aside={<small>From this node's configuration; they apply to all namespaces</small>}>
      <Search label="Search limits" value={search} onInput={setSearch} />
      <Pending of={flags} />
      <dl class="limits">
        {limits.map(([key, value]) => (
          <div>
            <dt class="series">{key}</dt>
            <dd>{/^\d+$/.test(value) ? count(Number(value)) : value}</dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
