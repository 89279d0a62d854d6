// Formats numbers, times and ids for display.

import { readStored } from "./stored";

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 4 });

export const count = (n: number) => whole.format(n);
export const plural = (n: number, one: string, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;
export const percent = (share: number) => `${Math.round(share * 100)} %`;

const isScaled = (n: number) => Number.isFinite(n) && n !== 0;
const needsExponent = (n: number) => isScaled(n) && (Math.abs(n) < 1e-4 || Math.abs(n) >= 1e15);

/** Formats a value with at most four significant digits. */
export const compact = (n: number) =>
  needsExponent(n) ? n.toExponential(2) : short.format(n).replace("B", "G");

/** Formats the ticks of an axis in one notation, with enough digits to tell them apart. */
export function axisLabels(ticks: number[]) {
  const exponential = (digits?: number) => (n: number) =>
    isScaled(n) ? n.toExponential(digits) : compact(n);
  const hasExponent = ticks.some(needsExponent);
  const labels = ticks.map(hasExponent ? exponential(2) : compact);
  return new Set(labels).size === ticks.length ? labels : ticks.map(hasExponent ? exponential() : String);
}

export function bytes(n: number) {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return power === 0 ? `${n} B` : `${(n / 1024 ** power).toFixed(1)} ${"KMGTP"[power - 1]}iB`;
}

/** Formats a duration, rounded to a suitable unit. */
export function elapsed(seconds: number) {
  if (seconds < 1) return `${Number((seconds * 1000).toFixed(1))} ms`;
  if (seconds < 120) return `${Number(seconds.toFixed(1))} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800
    ? `${Number((seconds / 3600).toFixed(1))} h`
    : `${Math.round(seconds / 86_400)} days`;
}

export const IS_UTC = readStored<boolean>("utc", false);
export const TIME_ZONE = IS_UTC ? "UTC" : Intl.DateTimeFormat().resolvedOptions().timeZone;

/** Formats a time as `2026-01-02 15:04:05`, in `TIME_ZONE`. */
export function localTime(ms: number) {
  const shifted = new Date(IS_UTC ? ms : ms - new Date(ms).getTimezoneOffset() * 60_000);
  return shifted.toJSON()?.slice(0, 19).replace("T", " ") ?? "–";
}

/** Parses a time. Without an offset, it is in `TIME_ZONE`. */
export const parseTime = (text: string) =>
  (IS_UTC && Date.parse(`${text.replace(" ", "T")}Z`)) || Date.parse(text);

/** Truncates the node ids in `text` to eight digits, as the command line does. Ids in a path stay whole. */
export const shortIds = (text: string) => text.replace(/(?<!\/)\b([0-9a-f]{8})[0-9a-f]{20,24}\b/g, "$1");

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
