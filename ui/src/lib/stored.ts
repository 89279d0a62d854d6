import { useState } from "preact/hooks";

/** Like `useState`, but persists the value in local storage. */
export function useStored<T>(name: string, initial: T) {
  const key = `sarsen.${name}`;
  const [value, setValue] = useState<T>(() => {
    try {
      return JSON.parse(localStorage[key]);
    } catch {
      return initial;
    }
  });
  function store(next: T) {
    setValue(next);
    try {
      localStorage[key] = JSON.stringify(next);
    } catch {
      // Local storage is full or disabled, so the value lasts only for this visit.
    }
  }
  return [value, store] as const;
}
