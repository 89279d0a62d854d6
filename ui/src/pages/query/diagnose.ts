import type { Diagnostic } from "@codemirror/lint";
import type { Text } from "@codemirror/state";

/** Converts a parse error from the node into an editor diagnostic. The message gives a line, and a column in bytes. */
export function diagnose(text: Text, error = ""): Diagnostic[] {
  const [, row, column, message] = error.match(/(\d+):(\d+): parse error: (.*)/s) ?? [];
  if (!message) return [];
  const line = text.line(Math.min(Number(row) || 1, text.lines));
  const before = new TextEncoder().encode(line.text).slice(0, Number(column) - 1);
  // Mark an unexpected end of input on the last character.
  const from = Math.max(0, Math.min(line.from + new TextDecoder().decode(before).length, text.length - 1));
  const token = text.sliceString(from).match(/^(\w+|.)/su)?.[0] ?? "";
  return [{ from, to: from + token.length, severity: "error", message }];
}
