import { createContext } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { useStored } from "./stored";

const system = matchMedia("(prefers-color-scheme: dark)");

/** Whether the theme is dark. Charts need it, since CSS does not reach into a canvas. */
export const Dark = createContext(false);

/** The theme follows the system, unless the other one was chosen. */
export function useTheme() {
  // Not on every render: Chromium drops the change event if `matches` is read before the event is due.
  const [systemDark, setSystemDark] = useState(() => system.matches);
  const [chosen, choose] = useStored<boolean | null>("dark", null);
  const dark = chosen ?? systemDark;
  useEffect(() => {
    system.onchange = () => setSystemDark(system.matches);
    setSystemDark(system.matches);
  }, []);
  useLayoutEffect(() => {
    document.documentElement.style.colorScheme = dark ? "dark" : "light";
  }, [dark]);
  return { dark, toggle: () => choose(dark === systemDark ? !dark : null) };
}
