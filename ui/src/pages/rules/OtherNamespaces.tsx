import { api, baseOf } from "../../api/client";
import { useLoad } from "../../api/hooks";
import { plural } from "../../lib/format";
import { link } from "../../lib/route";
import { stateOf } from "./state";

/** Maximum number of namespaces whose rules are counted. Each takes a request. */
const NAMESPACES_MAX = 100;
const POLL_MS = 60_000;

/** Links to the other namespaces that have rules. */
export function OtherNamespaces({ current, bound }: { current: string; bound?: string[] | null }) {
  async function load(signal: AbortSignal) {
    const names = (bound ?? (await api.namespaces()).map(({ name }) => name)).filter(
      (name) => name !== current,
    );
    const found = [];
    for (const name of names.slice(0, NAMESPACES_MAX)) {
      const states = (await api.rulesIn(name, signal)).data.groups.flatMap(({ rules }) => rules.map(stateOf));
      const tally = (wanted: string) => `${states.filter((state) => state === wanted).length} ${wanted}`;
      const text = [plural(states.length, "rule"), tally("firing"), tally("failing")].join(", ");
      if (states.length > 0) found.push({ name, text });
    }
    return { found, skipped: names.length - NAMESPACES_MAX };
  }
  const { found = [], skipped = 0 } = useLoad(load, [current, bound], POLL_MS).data ?? {};
  if (found.length === 0 && skipped <= 0) return null;
  return (
    <div class="row">
      <small>Other namespaces:</small>
      {found.map(({ name, text }) => (
        <a href={`${baseOf(name)}/${link("alerts")}`}>{`${name} (${text})`}</a>
      ))}
      {skipped > 0 && <small>{skipped} more are not counted</small>}
    </div>
  );
}
