import { useState } from "preact/hooks";
import { api } from "../api/client";
import { useLoad } from "../api/hooks";
import { count } from "../lib/format";
import { Card } from "../parts/Card";
import { matches, Search } from "../parts/controls";
import { Pending } from "../parts/Notice";

/** Lists the values of this node's configuration keys: all of them, or those that match `keys` in a folded card. */
export function ConfigurationCard({ title, note, keys }: { title: string; note: string; keys?: RegExp }) {
  const flags = useLoad(api.flags, []);
  const [search, setSearch] = useState("");
  const shown = Object.entries(flags.data ?? {}).filter(
    ([key]) => (keys?.test(key) ?? true) && matches(key, search),
  );
  return (
    <Card title={title} aside={<small>{note}</small>} isFolded={!!keys}>
      <Search label={`Search ${title.toLowerCase()}`} value={search} onInput={setSearch} />
      <Pending of={flags} />
      <dl class="limits">
        {shown.map(([key, value]) => (
          <div>
            <dt class="series">{key}</dt>
            <dd>{/^\d+$/.test(value) ? count(Number(value)) : value}</dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}

export function ConfigurationPage() {
  return <ConfigurationCard title="Configuration" note="Of this node, including defaults" />;
}
