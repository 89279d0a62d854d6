// Converts a query result to CSV and JSON files.

import { labelNames, labelValue, pointsOf, printValue } from "../../api/prometheus";
import type { TaggedSeries } from "../../charts/labels";

const NUMBER = /^[+-](Inf|\d*\.?\d+(e[+-]?\d+)?)$/;

/** Formats a CSV cell. Text that a spreadsheet would run as a formula gets a leading apostrophe. */
function cell(text: string) {
  if (/^([\t\r]|\s*[=+\-@])/.test(text) && !NUMBER.test(text)) text = `'${text}`;
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Returns one line per sample, with a column for each label. */
export function toCsv(series: TaggedSeries[]) {
  const names = labelNames(series);
  const header = [...(series[0]?.tag ? ["expression"] : []), ...names, "timestamp", "value"];
  const lines = series.flatMap((one) => {
    const labels = [...(one.tag ? [one.tag] : []), ...names.map((name) => labelValue(one, name))];
    return pointsOf(one).map(([seconds, value]) => [
      ...labels,
      new Date(Math.round(seconds * 1000)).toJSON(),
      printValue(value),
    ]);
  });
  return [header, ...lines].map((line) => `${line.map(cell).join()}\r\n`).join("");
}

/** Returns the series in the format of the query API. */
export const toJson = (series: TaggedSeries[]) =>
  JSON.stringify(series.map(({ tag, ...one }) => ({ expression: tag, ...one })));

export function download(name: string, text: string) {
  const href = URL.createObjectURL(new Blob([text]));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}
