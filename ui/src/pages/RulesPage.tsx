import { useState } from "preact/hooks";
import { api } from "../api/client";
import { useLoad } from "../api/hooks";
import type { Alert, Rule, RuleGroup } from "../api/prometheus";
import { count, elapsed, localTime, plural } from "../lib/format";
import { link } from "../lib/route";
import { Badge, Card } from "../parts/Card";
import { matches, Search } from "../parts/controls";
import { Failure, Pending, type Tone, Warnings } from "../parts/Notice";
import { SeriesName } from "../parts/SeriesName";
import { type Column, Table } from "../parts/Table";

/** The answer lists all rules of the cluster, so it is requested less often than the status. */
const POLL_MS = 10_000;

/** The states from most to least urgent, with their tones. */
const TONES: Record<string, Tone> = {
  failing: "bad",
  firing: "bad",
  pending: "warn",
  unknown: "plain",
  inactive: "good",
  recording: "good",
};
const urgency = (state: string) => Object.keys(TONES).indexOf(state);

interface RuleRow {
  group: RuleGroup;
  rule: Rule;
  state: string;
}

interface AlertRow {
  rule: Rule;
  alert: Alert;
  state: string;
}

const STATE: Column<RuleRow | AlertRow> = {
  title: "State",
  order: ({ state }) => urgency(state),
  cell: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge>,
};

const graph = (rule: Rule) => <a href={link("query", { expr: rule.query })}>{rule.name}</a>;

const ALERT_COLUMNS: Column<AlertRow>[] = [
  STATE,
  {
    title: "Alert",
    order: ({ rule }) => rule.name,
    cell: ({
      rule,
      alert: {
        labels: { alertname: _, ...labels },
        annotations,
      },
    }) => (
      <>
        {graph(rule)} <SeriesName labels={labels} />
        {Object.entries(annotations).map(([name, text]) => (
          <div class="outcome">
            <small>{name}:</small> {text}
          </div>
        ))}
      </>
    ),
  },
  {
    title: "Value",
    numeric: true,
    cell: ({ alert }) => (alert.value.endsWith("Inf") ? alert.value : String(Number(alert.value))),
  },
  {
    title: "Active since",
    numeric: true,
    order: ({ alert }) => alert.activeAt,
    cell: ({ alert }) => localTime(Date.parse(alert.activeAt)),
  },
];

const RULE_COLUMNS: Column<RuleRow>[] = [
  STATE,
  {
    title: "Rule",
    order: ({ rule }) => rule.name,
    cell: ({ rule }) => (
      <>
        {graph(rule)}
        <div class="series query-text" tabIndex={0}>
          {rule.query}
        </div>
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

function stateOf({ health, state, type }: Rule) {
  return health === "err" ? "failing" : (state ?? (health === "ok" ? type : health));
}

export function RulesPage() {
  const [search, setSearch] = useState("");
  const answer = useLoad(api.rules, [], POLL_MS);
  if (!answer.data) return <Pending of={answer} />;
  const rules = answer.data.data.groups.flatMap((group) =>
    group.rules.map((rule) => ({ group, rule, state: stateOf(rule) })),
  );
  const alerts = rules.flatMap(({ rule }) =>
    (rule.alerts ?? []).map((alert) => ({ rule, alert, state: alert.state })),
  );
  function shown<Row extends { state: string }>(rows: Row[], words: (row: Row) => string[]) {
    const found = rows.filter((row) => matches([row.state, ...words(row)].join(" "), search));
    return found.sort((a, b) => urgency(a.state) - urgency(b.state));
  }
  return (
    <>
      <Failure error={answer.error} />
      <Warnings of={answer.data} />
      <Card
        title="Alerts"
        aside={<Search label="Search alerts and rules" value={search} onInput={setSearch} />}
      >
        <Table
          label="Alerts"
          rows={shown(alerts, ({ alert }) => Object.values(alert.labels))}
          pageSize={20}
          empty={alerts.length ? "No alert matches." : "No alert is pending or firing."}
          columns={ALERT_COLUMNS}
        />
      </Card>
      <Card title="Rules" aside={<small>With the cost of their last evaluation</small>}>
        <Table
          label="Rules"
          rows={shown(rules, ({ group, rule }) => [group.file, group.name, rule.name, rule.query])}
          empty={
            rules.length ? "No rule matches." : "There are no rules. Add some with: sarsen rules load FILE"
          }
          columns={RULE_COLUMNS}
        />
      </Card>
    </>
  );
}
