// Notices about data that does not arrive, shown on every page.

import type { Refusal, Senders, Silence } from "../api/types";
import { count, elapsed, plural } from "../lib/format";
import { link } from "../lib/route";
import { Notice } from "../parts/Notice";
import { causeOf, dropsRequests, RefusalDetails } from "../parts/Refusal";

/** Maximum number of refusals that get a notice of their own. */
const REFUSALS_MAX = 2;
/** Maximum number of silent namespaces that are named without unfolding the notice. */
const SILENCES_MAX = 3;

function titleOf(refusal: Refusal) {
  if (refusal.senders.some(({ blocked }) => blocked)) return `A sender is blocked: ${causeOf(refusal)}.`;
  if (refusal.cause === "handshake") return "TLS handshakes are failing.";
  if (refusal.cause === "samples") return "Some samples are rejected.";
  return `Writes are refused, and their samples are lost: ${causeOf(refusal)}.`;
}

export function RefusalNotices({ refused }: Pick<Senders, "refused">) {
  const lasting = refused.filter((refusal) => refusal.lasting);
  const omitted = lasting.length - REFUSALS_MAX;
  return (
    <>
      {lasting.slice(0, REFUSALS_MAX).map((refusal) => (
        <Notice tone={dropsRequests(refusal) ? "bad" : "warn"} title={titleOf(refusal)}>
          <RefusalDetails refusal={refusal} />
        </Notice>
      ))}
      {omitted > 0 && (
        <Notice tone="warn">
          {plural(omitted, "more refusal keeps", "more refusals keep")} recurring.{" "}
          <a href={link("start")}>See all refusals</a>
        </Notice>
      )}
    </>
  );
}

export function SilenceNotice({ silent }: Pick<Senders, "silent">) {
  if (silent.length === 0) return null;
  const list = (silences: Silence[]) =>
    silences.map(({ namespace, seconds }, index) => (
      <>
        {index > 0 && ", "}in <code>{namespace}</code> for {elapsed(seconds)}
      </>
    ));
  const folded = silent.slice(SILENCES_MAX);
  return (
    <Notice tone="warn" title="Writes have stopped:">
      no sample has arrived {list(silent.slice(0, SILENCES_MAX))}. Check that the senders are running, and
      read their logs.
      {folded.length > 0 && (
        <details>
          <summary>{count(folded.length)} more</summary>
          {list(folded)}
        </details>
      )}
    </Notice>
  );
}
