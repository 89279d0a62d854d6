import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import type { Zoom } from "../../charts/Plot";
import { localTime, parseTime } from "../../lib/format";
import { parseDuration, printDuration } from "../../lib/promql";
import { type RouteParams, setParams } from "../../lib/route";
import { useStored } from "../../lib/stored";
import { Select } from "../../parts/controls";
import type { Settings } from "./evaluate";

const RANGES = ["5m", "15m", "1h", "3h", "6h", "12h", "1d", "2d", "7d", "30d", "90d", "365d"];
const STEPS = ["", "1s", "15s", "1m", "5m", "1h", "1d"];
const REFRESHES = ["", "5s", "30s", "5m"];

const OTHER = "other…";

const toParam = (seconds: number) => new Date(Math.round(seconds) * 1000).toJSON() ?? undefined;

/** Zooms by changing the URL. Its parameter `unzoomed` keeps the range and the end from before the first zoom. */
export function zoomOf(params: URLSearchParams): Zoom {
  const saved = params.getAll("unzoomed");
  const unzoomed = saved.length > 0 ? saved : [params.get("range") ?? "", params.get("end") ?? ""];
  return {
    to: (start, end) => setParams({ range: printDuration(end - start), end: toParam(end), unzoomed }),
    reset:
      saved.length > 0 ? () => setParams({ range: saved[0], end: saved[1], unzoomed: undefined }) : undefined,
  };
}

/** A selector for a duration in a URL parameter. `none` is the label of the empty choice, and a choice sets `also` too. */
function Duration(props: {
  label: string;
  seconds?: number;
  choices: string[];
  none?: string;
  also?: RouteParams;
}) {
  const value = props.seconds ? printDuration(props.seconds) : "";
  const choices = [...props.choices, value].sort((a, b) => (parseDuration(a) ?? 0) - (parseDuration(b) ?? 0));
  const options = Object.fromEntries(
    [...choices, OTHER].map((choice) => [choice, choice || props.none || ""]),
  );
  // The menu must return to `value` if the prompt is cancelled.
  const [, refresh] = useState({});
  function choose(choice: string | null) {
    while (choice && !parseDuration(choice)) choice = prompt(`${props.label}, such as 90m or 2y:`, value);
    if (choice !== null) setParams({ [props.label.toLowerCase()]: choice, ...props.also });
    refresh({});
  }
  return <Select label={props.label} value={value} options={options} onChange={choose} />;
}

function End({ label, seconds }: { label: string; seconds?: number }) {
  const [draft, setDraft] = useState("");
  useLayoutEffect(() => setDraft(seconds ? localTime(seconds * 1000) : ""), [seconds]);
  function commit(input: HTMLInputElement) {
    const end = toParam(parseTime(draft) / 1000);
    input.setCustomValidity(
      end || ["", "now"].includes(draft) ? "" : `Enter a time such as ${localTime(Date.now())}`,
    );
    if (input.reportValidity()) setParams({ end });
  }
  return (
    <label>
      {label}
      <input
        size={17}
        placeholder="now"
        value={draft}
        onInput={(event) => setDraft(event.currentTarget.value)}
        onChange={(event) => commit(event.currentTarget)}
      />
    </label>
  );
}

export function TimePicker({
  settings: { view, range, end, step, refresh },
  now,
  children,
}: {
  settings: Settings;
  now: number;
  /** Further controls for the end of the row. */
  children: ComponentChildren;
}) {
  const [isUtc, storeUtc] = useStored("utc", false);
  function toggleUtc() {
    storeUtc(!isUtc);
    location.reload();
  }
  function shift(direction: number) {
    const next = (end ?? now) + (direction * range) / 2;
    setParams({ end: next < now ? toParam(next) : undefined });
  }
  return (
    <div class="row">
      {view !== "table" && (
        <Duration label="Range" seconds={range} choices={RANGES} also={{ unzoomed: undefined }} />
      )}
      <div class="optional">
        <End label={view === "table" ? "At" : "Until"} seconds={end} />
        <button aria-label="Earlier" onClick={() => shift(-1)}>
          ←
        </button>
        <button aria-label="Later" disabled={!end} onClick={() => shift(1)}>
          →
        </button>
        <button disabled={!end} onClick={() => setParams({ end: undefined })}>
          Now
        </button>
        {view !== "table" && <Duration label="Step" seconds={step} choices={STEPS} none="auto" />}
        <Duration label="Refresh" seconds={refresh} choices={REFRESHES} none="off" />
        <label>
          <input type="checkbox" checked={isUtc} onChange={toggleUtc} />
          UTC
        </label>
        {children}
      </div>
    </div>
  );
}
