import { useLayoutEffect } from "preact/hooks";
import { api, baseOf, NAMESPACE } from "../api/client";
import { useLoad } from "../api/hooks";
import { POLL_MS } from "./status";

const addressOf = (namespace: string) => `${baseOf(namespace)}/${location.hash}`;

/** Returns the namespace that the pages show to a user who is `bound` to these. */
export const currentNamespace = (bound?: string[] | null) =>
  NAMESPACE || (bound?.includes("default") === false ? bound[0]! : "default");

/** Switches the namespace whose series the pages show, if the user has a choice. */
export function NamespacePicker({ bound }: { bound?: string[] | null }) {
  const load = async () => bound ?? (await api.namespaces()).map(({ name }) => name);
  const names = useLoad(load, [bound], 30 * POLL_MS).data ?? [];
  const current = currentNamespace(bound);
  // The node does not choose among several namespaces.
  useLayoutEffect(() => {
    if (!NAMESPACE && current !== "default" && names.length > 1) location.replace(addressOf(current));
  }, [current, names.length]);
  const options = [...new Set([...names, current])];
  if (options.length === 1 && current === "default") return null;
  return (
    <select
      class="picker"
      aria-label="Namespace"
      value={current}
      onChange={(event) => location.assign(addressOf(event.currentTarget.value))}
    >
      {options.map((name) => (
        <option value={name}>{name}</option>
      ))}
    </select>
  );
}
