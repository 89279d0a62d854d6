// Inputs and buttons that several pages use.

import { useEffect, useState } from "preact/hooks";

interface Choice<T extends string> {
  label: string;
  value: T;
  /** Display text by value. */
  options: Record<T, string>;
  onChange: (value: T) => void;
}

export function Tabs<T extends string>({ label, value, options, onChange }: Choice<T>) {
  return (
    <div class="tabs" role="group" aria-label={label}>
      {(Object.keys(options) as T[]).map((option) => (
        <button aria-pressed={option === value} onClick={() => onChange(option)}>
          {options[option]}
        </button>
      ))}
    </div>
  );
}

export function Select<T extends string>({ label, value, options, onChange }: Choice<T>) {
  return (
    <label>
      {label}
      <select value={value} onChange={(event) => onChange(event.currentTarget.value as T)}>
        {(Object.keys(options) as T[]).map((option) => (
          <option value={option}>{options[option]}</option>
        ))}
      </select>
    </label>
  );
}

export function Search(props: { label: string; value: string; onInput: (value: string) => void }) {
  return (
    <input
      type="search"
      aria-label={props.label}
      placeholder={props.label}
      value={props.value}
      onInput={(event) => props.onInput(event.currentTarget.value)}
    />
  );
}

/** Returns whether `text` contains every word of `search`, ignoring case. */
export function matches(text: string, search: string) {
  const words = search.toLowerCase().split(/\s+/);
  return words.every((word) => text.toLowerCase().includes(word));
}

/** Copies text to the clipboard. Has a fallback, because the clipboard API exists only on HTTPS and localhost. */
async function copy(text: string) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const area = document.body.appendChild(document.createElement("textarea"));
  area.value = text;
  area.select();
  document.execCommand("copy");
  area.remove();
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [copied, setCopied] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setCopied(false), 1500);
    return () => clearTimeout(timer);
  }, [copied]);
  return <button onClick={() => copy(text).then(() => setCopied(true))}>{copied ? "Copied" : label}</button>;
}
