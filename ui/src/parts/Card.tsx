// The card layout, and small display components.

import type { ComponentChildren } from "preact";
import type { Tone } from "./Notice";

interface Props {
  title: string;
  aside?: ComponentChildren;
  /** Whether only the heading is shown until it is clicked. */
  isFolded?: boolean;
  children: ComponentChildren;
}

export function Card({ title, aside, isFolded, children }: Props) {
  const heading = (
    <>
      <h2>{title}</h2>
      {aside}
    </>
  );
  return (
    <section class="card" aria-label={title}>
      {isFolded ? (
        <details>
          <summary>{heading}</summary>
          <div class="stack">{children}</div>
        </details>
      ) : (
        <>
          <header>{heading}</header>
          {children}
        </>
      )}
    </section>
  );
}

export function Badge({ tone = "plain", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A row of labelled values. */
export function Figures({ of }: { of: Record<string, ComponentChildren> }) {
  return (
    <dl class="figures">
      {Object.entries(of).map(([name, value]) => (
        <div>
          <dt>{name}</dt>
          <dd>{value ?? "–"}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A bar for a fraction from 0 to 1. It is decorative, so it is hidden from screen readers. */
export function Bar({ share, tone = "info" }: { share: number; tone?: Tone }) {
  return (
    <span class={`bar ${tone}`} aria-hidden="true">
      <span style={{ width: `${Math.min(share || 0, 1) * 100}%` }} />
    </span>
  );
}
