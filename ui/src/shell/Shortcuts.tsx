import { useLayoutEffect, useState } from "preact/hooks";
import { MANUAL } from "../lib/manual";
import { Dialog } from "../parts/Dialog";
import { PAGES } from "./pages";

const KEYS = [
  ["/", "Go to the expression or the search field"],
  ["Enter", "Run the query"],
  ["Shift Enter", "Start a new line"],
  ["Ctrl Space", "Show completions"],
  ["Tab", "Accept the completion"],
  ["Esc", "Leave the expression"],
  ...PAGES.map(({ key, title }) => [`g ${key}`, title]),
];

/** Handles the global keyboard shortcuts, and shows the help dialog, which lists all shortcuts. */
export function Shortcuts({ addressOf }: { addressOf: (path: string) => string }) {
  const [open, setOpen] = useState(false);
  useLayoutEffect(() => {
    let previous = "";
    function onKey(event: KeyboardEvent) {
      const isTyping = (event.target as Element).closest("input, select, dialog, .editor");
      if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
      const page = previous === "g" && PAGES.find(({ key }) => key === event.key);
      previous = event.key;
      if (page) location.hash = addressOf(page.path);
      else if (event.key === "?") setOpen(true);
      else if (event.key === "/") {
        const field = document.querySelector<HTMLElement>(".editor, [type=search]");
        (field?.shadowRoot?.querySelector<HTMLElement>("[role=textbox]") ?? field)?.focus();
      } else return;
      event.preventDefault();
    }
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <>
      <button class="quiet" aria-label="Help" onClick={() => setOpen(true)}>
        ?
      </button>
      {open && (
        <Dialog title="Help" onClose={() => setOpen(false)}>
          <p>
            Packages install the{" "}
            <a href={MANUAL} rel="noreferrer">
              manual
            </a>{" "}
            in <code>/usr/share/doc/sarsen</code>. The command <code>sarsen help KEY</code> explains a
            configuration key.
          </p>
          <h3>Keyboard shortcuts</h3>
          <dl class="keys">
            {KEYS.map(([keys, effect]) => (
              <>
                <dt>
                  <kbd>{keys}</kbd>
                </dt>
                <dd>{effect}</dd>
              </>
            ))}
          </dl>
        </Dialog>
      )}
    </>
  );
}
