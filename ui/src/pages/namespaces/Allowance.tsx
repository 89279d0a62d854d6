import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import type { NamespaceUsage } from "../../api/types";
import { bytes, count } from "../../lib/format";
import { Card, Figures } from "../../parts/Card";
import { POLL_MS } from "../../shell/status";

/** Shows a team the retention and the limits of its namespace, which only an administrator of the cluster can change. */
export function Allowance({ usage }: { usage: NamespaceUsage }) {
  const settings = useLoad(api.namespaces, [], 30 * POLL_MS).data?.find(({ name }) => name === usage.name);
  // An older node does not tell a team these limits.
  const limit = (key: string) =>
    usage.limits && (usage.limits[key] ? `at most ${count(usage.limits[key])}` : "no limit");
  return (
    <Card title={`Limits of ${usage.name}`} aside={<small>An administrator of the cluster sets them</small>}>
      <Figures
        of={{
          Retention: settings?.retention,
          Size: bytes(usage.bytes),
          "Active series":
            count(usage.active_series) + (usage.series_max ? ` of ${count(usage.series_max)}` : ", no limit"),
          "Samples a second": limit("samples_per_second_max"),
          "Concurrent queries": limit("query_concurrency_max"),
          "Samples in a query": limit("query_samples_max"),
        }}
      />
      {settings?.retention_rules && (
        <p>
          Series that expire sooner: <code>{settings.retention_rules}</code>
        </p>
      )}
    </Card>
  );
}
