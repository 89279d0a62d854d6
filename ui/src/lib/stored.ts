import { useState } from "preact/hooks";

/** State that the browser keeps between visits. */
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
      // Storage is full or forbidden. The value then lasts for this visit only.
    }
  }
  return [value, store] as const;
}
