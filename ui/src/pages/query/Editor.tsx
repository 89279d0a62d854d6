import {
  acceptCompletion,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  moveCompletionSelection,
} from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from "@codemirror/commands";
import { bracketMatching } from "@codemirror/language";
import { setDiagnostics } from "@codemirror/lint";
import { EditorView, highlightSpecialChars, keymap, placeholder } from "@codemirror/view";
import { PromQLExtension } from "@prometheus-io/codemirror-promql";
import { useLayoutEffect, useRef } from "preact/hooks";
import { DATA_BASE } from "../../api/client";
import { diagnose } from "./diagnose";
import { editorTheme } from "./editorTheme";

/** How far back completion looks for metric and label names. */
const LOOKBACK_MS = 12 * 3_600_000;

interface Props {
  label: string;
  value: string;
  /** The node's error message for the current `value`. */
  error?: string;
  onInput: (value: string) => void;
  onRun: () => void;
}

function keys(onRun: () => void) {
  const run = (view: EditorView) => {
    closeCompletion(view);
    onRun();
    return true;
  };
  const leave = (view: EditorView) => {
    view.contentDOM.blur();
    return true;
  };
  const complete = (view: EditorView) =>
    acceptCompletion(view) || (moveCompletionSelection(true)(view) && acceptCompletion(view));
  return keymap.of([
    { key: "Enter", run, shift: insertNewlineAndIndent },
    { key: "Mod-Enter", run },
    { key: "Tab", run: complete },
    { key: "Escape", run: leave },
    ...closeBracketsKeymap,
    ...defaultKeymap,
    ...historyKeymap,
  ]);
}

export function Editor(props: Props) {
  const host = useRef<HTMLDivElement>(null);
  const editor = useRef<EditorView>(null);
  const latest = useRef(props);
  latest.current = props;

  useLayoutEffect(() => {
    // The content security policy forbids <style> elements. CodeMirror does not need one inside a shadow root.
    const root = host.current!.attachShadow({ mode: "open" });
    const promql = new PromQLExtension().setComplete({
      remote: { url: DATA_BASE, lookbackInterval: LOOKBACK_MS },
    });
    const view = new EditorView({
      root,
      parent: root,
      doc: props.value,
      extensions: [
        highlightSpecialChars(),
        // Disable the built-in linter, because errors come from the node's parser.
        promql.activateLinter(false).asExtension(),
        // Preselect no completion, so that Enter runs the query as typed.
        autocompletion({ icons: false, selectOnOpen: false, interactionDelay: 0 }),
        keys(() => latest.current.onRun()),
        history(),
        closeBrackets(),
        bracketMatching(),
        editorTheme,
        placeholder("Type a PromQL expression"),
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": props.label }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged && state.doc.toString() !== latest.current.value)
            latest.current.onInput(state.doc.toString());
        }),
      ],
    });
    editor.current = view;
    if (!props.value) view.focus();
    return () => view.destroy();
  }, []);

  useLayoutEffect(() => {
    const view = editor.current!;
    if (view.state.doc.toString() !== props.value)
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: props.value } });
  }, [props.value]);

  useLayoutEffect(() => {
    const view = editor.current!;
    view.dispatch(setDiagnostics(view.state, diagnose(view.state.doc, props.error)));
  }, [props.error]);

  return <div class="editor" ref={host} />;
}
