import { useContext, useState } from "preact/hooks";
import { api, NAMESPACE } from "../../api/client";
import { useAction, useLoad } from "../../api/hooks";
import { bytes, count } from "../../lib/format";
import { setParams } from "../../lib/route";
import { Card, Figures } from "../../parts/Card";
import { Select } from "../../parts/controls";
import { Failure, Pending } from "../../parts/Notice";
import { type PageProps, POLL_MS } from "../../shell/status";
import { IsAdmin } from "../../shell/user";
import { ConfigurationCard } from "../ConfigurationPage";
import { Allowance } from "./Allowance";
import { Costs, MetricCosts } from "./Costs";
import { Review, Settings } from "./Settings";

const TENANCIES = {
  off: "is ignored",
  known: "names an existing namespace",
  auto: "also creates it at the first write",
};

export function NamespacesPage({ params, node }: PageProps) {
  const costs = useLoad(api.costs, [], 30 * POLL_MS);
  const name = params.get("name") ?? (NAMESPACE || (node ? "default" : costs.data?.data[0]?.name));
  const usage = costs.data?.data.find((one) => one.name === name);
  return (
    <>
      {!node && usage && <Allowance usage={usage} />}
      <Costs costs={costs} />
      {node && name && <Administration name={name} onChanged={costs.reload} />}
      {node && <Stored />}
      {name && <MetricCosts name={name} />}
      {node && (
        <ConfigurationCard
          title="Limits"
          note="From this node's configuration; they apply to all namespaces"
          keys={/^(limits\.|retention_)/}
        />
      )}
    </>
  );
}

function Administration({ name, onChanged }: { name: string; onChanged: () => void }) {
  const namespaces = useLoad(api.namespaces, [], 5 * POLL_MS);
  const namespace = namespaces.data?.find((one) => one.name === name);
  const reload = () => {
    namespaces.reload();
    onChanged();
  };
  return (
    <>
      <Pending of={namespaces} />
      {namespace && <Settings key={name} namespace={namespace} onApplied={reload} />}
      <Tenants onCreated={reload} />
    </>
  );
}

function Tenants({ onCreated }: { onCreated: () => void }) {
  const isAdmin = useContext(IsAdmin);
  const tenancy = useLoad(api.tenancy, [], 5 * POLL_MS);
  const action = useAction(tenancy.reload);
  const [name, setName] = useState("");
  const [reviewing, setReviewing] = useState(false);
  const review = (event: Event) => {
    event.preventDefault();
    setReviewing(true);
  };
  const finish = () => {
    setReviewing(false);
    setName("");
    setParams({ name });
    onCreated();
  };
  return (
    <Card title="More namespaces">
      <form onSubmit={review}>
        <fieldset class="fields" disabled={!isAdmin}>
          {tenancy.data && (
            <Select<string>
              label="The header X-Scope-OrgID"
              options={TENANCIES}
              value={tenancy.data.mode}
              onChange={(mode) => action.run(() => api.setTenancy({ mode }))}
            />
          )}
          {isAdmin && (
            <>
              <label>
                New namespace
                <input value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
              </label>
              <button disabled={!name}>Create…</button>
            </>
          )}
        </fieldset>
      </form>
      <Failure error={action.error} />
      {reviewing && <Review name={name} edits={{}} onClose={() => setReviewing(false)} onApplied={finish} />}
    </Card>
  );
}

function Stored() {
  const storage = useLoad(api.storage, [], 30 * POLL_MS).data;
  if (!storage) return null;
  return (
    <Card title="Stored on this node">
      <Figures
        of={{
          "Series in memory": count(storage.series),
          Samples: count(storage.headSamples + storage.blockSamples),
          Blocks: count(storage.blocks),
          "Size of blocks": bytes(storage.blockBytes),
          ...(storage.coldBytes > 0 && { "In the cold tier": bytes(storage.coldBytes) }),
        }}
      />
    </Card>
  );
}
