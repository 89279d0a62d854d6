import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useLoad } from "../../api/hooks";
import { capitalize, count, elapsed, localTime, plural } from "../../lib/format";
import { selector } from "../../lib/promql";
import { link, setParams } from "../../lib/route";
import { shellWord } from "../../lib/shell";
import { Badge, Card } from "../../parts/Card";
import { matches, Search, Tabs } from "../../parts/controls";
import { Failure, Pending, Warnings } from "../../parts/Notice";
import { QueryText } from "../../parts/QueryText";
import { type Column, Table } from "../../parts/Table";
import { currentNamespace } from "../../shell/NamespacePicker";
import type { PageProps } from "../../shell/status";
import { OtherNamespaces } from "./OtherNamespaces";
import { RuleAlerts } from "./RuleAlerts";
import { type RuleRow, stateOf, timing, TONES, urgency } from "./state";

/** The answer lists all rules of the cluster, so it is requested less often than the status. */
const POLL_MS = 10_000;

const RULE_COLUMNS: Column<RuleRow>[] = [
  {
    title: "State",
    order: ({ state }) => urgency(state),
    cell: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge>,
  },
  {
    title: "Rule",
    order: ({ rule }) => rule.name,
    cell: ({ rule }) => (
      <>
        <a href={link("query", { expr: rule.query })}>{rule.name}</a> <small>{timing(rule)}</small>
        <QueryText query={rule.query} />
        {rule.lastError && <div class="outcome toned bad">{rule.lastError}</div>}
      </>
    ),
  },
  {
    title: "Group",
    order: ({ group }) => `${group.file} ${group.name}`,
    cell: ({ group }) => (
      <>
        <div>
          {group.file}: {group.name}
        </div>
        <small>
          every {elapsed(group.interval)}
          {group.node && ` on ${group.node}`}
          {group.turnsMissed > 0 && `, ${plural(group.turnsMissed, "turn")} to catch up`}
        </small>
      </>
    ),
  },
  {
    title: "Series",
    numeric: true,
    order: ({ rule }) => rule.series,
    cell: ({ rule }) => count(rule.series),
  },
  {
    title: "Samples read",
    numeric: true,
    order: ({ rule }) => rule.samplesRead,
    cell: ({ rule }) => count(rule.samplesRead),
  },
  {
    title: "Time",
    numeric: true,
    order: ({ rule }) => rule.evaluationTime,
    cell: ({ rule }) => elapsed(rule.evaluationTime),
  },
  {
    title: "Evaluated",
    numeric: true,
    cell: ({ rule }) =>
      rule.lastEvaluation.startsWith("0001") ? "–" : localTime(Date.parse(rule.lastEvaluation)),
  },
];

const FILTERS = ["all", "failing", "firing", "pending", "inactive"];

/** Returns the rule with only its matching alerts, or nothing if neither it nor an alert matches. */
function narrow(row: RuleRow, filter: string, search: string): RuleRow[] {
  const { group, rule, state } = row;
  const text = [state, group.file, group.name, rule.name, rule.query, selector(rule.labels ?? {})].join(" ");
  const alerts = (rule.alerts ?? []).filter(
    (alert) =>
      (["all", alert.state].includes(filter) || (filter === "failing" && state === filter)) &&
      matches([text, selector(alert.labels), ...Object.values(alert.annotations)].join(" "), search),
  );
  const isShown = alerts.length > 0 || (["all", state].includes(filter) && matches(text, search));
  return isShown ? [{ ...row, rule: { ...rule, alerts } }] : [];
}

const isAboutDelivery = (warning: string) => warning.includes("Alertmanager");

/** Tells whether alerts leave the cluster. The warnings of the rules name the nodes that have trouble. */
function Delivery({ warnings = [] }: { warnings?: string[] }) {
  const urls = useLoad(api.flags, [], POLL_MS).data?.["alertmanager_urls"];
  if (warnings.some(isAboutDelivery)) return <Badge tone="bad">delivery fails</Badge>;
  if (urls === "none") return <Badge tone="warn">this node has no Alertmanager</Badge>;
  return urls ? <Badge tone="good">no delivery has failed recently</Badge> : null;
}

export function RulesPage({ params }: PageProps) {
  const [search, setSearch] = useState("");
  const filter = params.get("state") ?? "all";
  const answer = useLoad(api.rules, [], POLL_MS);
  const bound = useLoad(api.user, []).data?.namespaces;
  if (!answer.data) return <Pending of={answer} />;
  const namespace = currentNamespace(bound);
  const rules = answer.data.data.groups
    .flatMap((group) => group.rules.map((rule, index) => ({ group, rule, index, state: stateOf(rule) })))
    .sort((a, b) => urgency(a.state) - urgency(b.state));
  const matching = (filter: string) => rules.flatMap((row) => narrow(row, filter, search));
  const shown = matching(filter);
  const active = shown.filter(({ rule, state }) => rule.alerts?.length || state === "failing");
  const tabs = FILTERS.map((name) => [name, `${capitalize(name)} ${count(matching(name).length)}`]);
  return (
    <>
      <Failure error={answer.error} />
      <Warnings
        of={answer.data}
        titleOf={(text) => (isAboutDelivery(text) ? "Alert delivery:" : undefined)}
      />
      <Card
        title={`Alerts in ${namespace}`}
        aside={<Search label="Search alerts and rules" value={search} onInput={setSearch} />}
      >
        <div class="row">
          <Tabs
            label="Rules by state"
            value={filter}
            options={Object.fromEntries(tabs)}
            onChange={(state) => setParams({ state })}
          />
          <Delivery warnings={answer.data.warnings} />
        </div>
        {active.map((row) => (
          <RuleAlerts key={JSON.stringify([row.group.file, row.group.name, row.index])} {...row} />
        ))}
        {active.length === 0 && (
          <p class="empty">
            {shown.length < rules.length ? "No alert matches." : "No alert is pending or firing."}
          </p>
        )}
        <OtherNamespaces current={namespace} bound={bound} />
      </Card>
      <Card title="Rules" aside={<small>With the cost of their last evaluation</small>}>
        <Table
          label="Rules"
          rows={shown}
          empty={
            rules.length
              ? "No rule matches."
              : `There are no rules in ${namespace}. Add some with: sarsen rules load -n ${shellWord(namespace)} FILE`
          }
          columns={RULE_COLUMNS}
        />
      </Card>
    </>
  );
}
