import { useState } from "preact/hooks";
import type { Alert } from "../../api/prometheus";
import { compact, count, localTime } from "../../lib/format";
import { link } from "../../lib/route";
import { Badge } from "../../parts/Card";
import { SeriesName } from "../../parts/SeriesName";
import { type RuleRow, timing, TONES, urgency } from "./state";

/** Number of a rule's alerts that are shown at first, so that one rule does not bury the others. */
const SHOWN = 3;

/** Renders text with its HTTP addresses as links. */
function linked(text: string) {
  return text.split(/(https?:\/\/[^\s<>"]*[^\s<>".,;)])/).map((piece, index) =>
    index % 2 ? (
      <a href={piece} target="_blank" rel="noreferrer">
        {piece}
      </a>
    ) : (
      piece
    ),
  );
}

function AlertItem({ labels: { alertname: _, ...labels }, annotations, state, value, activeAt }: Alert) {
  const number = Number(value.replace("Inf", "Infinity"));
  return (
    <li>
      <SeriesName labels={labels} />
      <div>
        <small>
          {state}, active since {localTime(Date.parse(activeAt))}, value
        </small>{" "}
        <b title={String(number)}>{compact(number)}</b>
      </div>
      {Object.entries(annotations).map(([name, text]) => (
        <div>
          <small>{name}:</small> {linked(text)}
        </div>
      ))}
    </li>
  );
}

/** Shows one rule with its error and its alerts. */
export function RuleAlerts({ group, rule }: RuleRow) {
  const [limit, setLimit] = useState(SHOWN);
  const alerts = (rule.alerts ?? []).toSorted((a, b) => urgency(a.state) - urgency(b.state));
  function badge(state: string) {
    const total = alerts.filter((alert) => alert.state === state).length;
    return total > 0 && <Badge tone={TONES[state]}>{`${count(total)} ${state}`}</Badge>;
  }
  return (
    <article class="rule" aria-label={rule.name}>
      <div class="row">
        <a href={link("query", { expr: rule.query })}>
          <b>{rule.name}</b>
        </a>
        {rule.lastError && <Badge tone="bad">failing</Badge>}
        {["firing", "pending"].map(badge)}
        <small>{[`${group.file}: ${group.name}`, timing(rule)].filter(Boolean).join(" · ")}</small>
      </div>
      {rule.lastError && <div class="toned bad">{rule.lastError}</div>}
      <ul>
        {alerts.slice(0, limit).map((alert) => (
          <AlertItem {...alert} />
        ))}
      </ul>
      {alerts.length > limit && (
        <button onClick={() => setLimit(limit + 100)}>
          Show {Math.min(100, alerts.length - limit)} more
        </button>
      )}
    </article>
  );
}
