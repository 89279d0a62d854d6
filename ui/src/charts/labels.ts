// Separates the labels that tell series apart from those that they share.

import type { Labels, Series } from "../api/prometheus";

/** A series whose `tag` identifies its expression, if there are several expressions. */
export type TaggedSeries = Series & { tag?: string };

const filter = (labels: Labels, keeps: (name: string, value: string) => boolean) =>
  Object.fromEntries(Object.entries(labels).filter(([name, value]) => keeps(name, value)));

/** Returns the labels that all series of an expression share, by tag. Omits expressions with one series. */
export function sharedLabels(series: TaggedSeries[]) {
  const shared = new Map<string | undefined, Labels>();
  for (const tag of new Set(series.map(({ tag }) => tag))) {
    const [first, ...others] = series.filter((one) => one.tag === tag);
    const labels = filter(first!.metric, (name, value) =>
      others.every(({ metric }) => metric[name] === value),
    );
    if (others.length > 0 && Object.keys(labels).length > 0) shared.set(tag, labels);
  }
  return shared;
}

export const without = (labels: Labels, shared: Labels = {}) =>
  filter(labels, (name) => !Object.hasOwn(shared, name));
