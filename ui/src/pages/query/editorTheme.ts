// The editor's styles. They use the page's CSS variables, so they follow the theme.

import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { EditorView } from "@codemirror/view";
import { tags } from "@lezer/highlight";

const syntax = HighlightStyle.define([
  { tag: tags.string, color: "var(--good)" },
  { tag: tags.number, color: "var(--warn)" },
  { tag: tags.labelName, color: "var(--info)" },
  { tag: [tags.keyword, tags.function(tags.variableName)], color: "var(--keyword)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

const frame = EditorView.theme({
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)" },
  ".cm-content": { padding: "9px 6px", caretColor: "var(--text)" },
  ".cm-placeholder": { color: "var(--muted)" },
  ".cm-tooltip": {
    background: "var(--card)",
    border: "1px solid var(--line)",
    borderRadius: "6px",
    boxShadow: "var(--shadow)",
  },
  // Leave a gap, because underscores extend below the line in some fonts, where the list would cover them.
  ".cm-tooltip-autocomplete.cm-tooltip-below": { marginTop: "8px" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": {
    fontFamily: "var(--mono)",
    maxHeight: "18em",
    maxWidth: "min(36em, 90vw)",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "4px 10px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--selected)", color: "var(--text)" },
  // Neither underlined nor bold: both can make underscores invisible.
  ".cm-completionMatchedText": { textDecoration: "none", background: "#8882", color: "var(--info)" },
  ".cm-completionDetail": { color: "var(--muted)", fontStyle: "normal", marginLeft: "2em" },
  // CodeMirror underlines with `data:` images, which the content security policy forbids.
  ".cm-lintRange": { backgroundImage: "none !important", textDecoration: "underline wavy var(--bad)" },
});

export const editorTheme = [frame, syntaxHighlighting(syntax)];
