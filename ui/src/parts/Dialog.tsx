import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

interface Props {
  title: string;
  onClose: () => void;
  action?: ComponentChildren;
  children: ComponentChildren;
}

/** A modal dialog. The browser keeps the focus inside it and closes it on Escape. */
export function Dialog({ title, onClose, action, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <div class="stack">
        <h2>{title}</h2>
        {children}
        <div class="row end">
          <button onClick={() => dialog.current?.close()}>Close</button>
          {action}
        </div>
      </div>
    </dialog>
  );
}
