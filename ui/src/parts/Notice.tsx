// Components for status messages, errors and warnings.

import type { ComponentChildren } from "preact";
import { type Answer, ApiError } from "../api/client";
import type { Loaded } from "../api/hooks";
import { shortIds } from "../lib/format";

export type Tone = "good" | "warn" | "bad" | "info" | "plain";

export function Notice(props: { tone: Tone; title?: string; children?: ComponentChildren }) {
  return (
    <div class={`notice ${props.tone}`} role={props.tone === "bad" ? "alert" : "status"}>
      {props.title && <strong>{props.title} </strong>}
      {props.children}
    </div>
  );
}

/** Renders a message from the node, with shortened ids and with backticked text as code. */
export function Prose({ text }: { text: string }) {
  const pieces = shortIds(text).split("`");
  return <>{pieces.map((piece, index) => (index % 2 ? <code>{piece}</code> : piece))}</>;
}

const AUTH_ERRORS: Record<number, string> = {
  401: "You are not signed in (401). Reload the page to sign in.",
  403: "You are not allowed to do this (403).",
};

export function Failure({ error }: { error?: Error }) {
  if (!error) return null;
  return (
    <Notice tone="bad" title={error instanceof ApiError ? AUTH_ERRORS[error.status] : undefined}>
      {error.message}
    </Notice>
  );
}

/** Shows a loading indicator until the first response arrives, or the request's error. */
export function Pending({ of }: { of: Loaded<unknown> }) {
  return of.loading && !of.data ? <p class="empty">Loading…</p> : <Failure error={of.error} />;
}

/** Shows the warnings and infos of an answer. `titleOf` names the warnings that are not about missing data. */
export function Warnings({
  of,
  titleOf,
}: {
  of?: Answer<unknown>;
  titleOf?: (text: string) => string | undefined;
}) {
  return (
    <>
      {of?.warnings?.map((text) => (
        <Notice tone="warn" title={titleOf?.(text) ?? "This answer may be incomplete."}>
          <Prose text={text} />
        </Notice>
      ))}
      {of?.infos?.map((text) => (
        <Notice tone="info">{text}</Notice>
      ))}
    </>
  );
}
