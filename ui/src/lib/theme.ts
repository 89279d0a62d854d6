import { createContext } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { useStored } from "./stored";

const system = matchMedia("(prefers-color-scheme: dark)");

/** Whether the theme is dark. Charts need this, because CSS does not apply inside a canvas. */
export const Dark = createContext(false);

/** Returns the current theme, which follows the system setting unless the user has overridden it. */
export function useTheme() {
  // Do not read `matches` on every render: Chromium drops the change event if it is read before the event fires.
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
