import { useState } from "preact/hooks";

export function readStored<T>(name: string, initial: T): T {
  try {
    return JSON.parse(localStorage[`sarsen.${name}`]);
  } catch {
    return initial;
  }
}

/** Like `useState`, but persists the value in local storage. */
export function useStored<T>(name: string, initial: T) {
  const [value, setValue] = useState(() => readStored(name, initial));
  function store(next: T) {
    setValue(next);
    try {
      localStorage[`sarsen.${name}`] = JSON.stringify(next);
    } catch {
      // Local storage is full or disabled, so the value lasts only for this visit.
    }
  }
  return [value, store] as const;
}
