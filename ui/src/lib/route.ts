// The address holds the page and its state after `#`, so it can be shared and works under any path prefix.

import { useLayoutEffect, useState } from "preact/hooks";

export type RouteParams = Record<string, string | string[] | undefined>;

function parse(hash: string) {
  const [, page = "", search = ""] = hash.match(/^#\/([^?]*)(.*)/) ?? [];
  return { page, params: new URLSearchParams(search) };
}

/** The address of a page. Empty parameters are left out. */
export function link(page: string, params: RouteParams = {}, kept = new URLSearchParams()) {
  for (const [name, values] of Object.entries(params)) {
    kept.delete(name);
    for (const value of [values || []].flat()) kept.append(name, value);
  }
  return kept.size ? `#/${page}?${kept}` : `#/${page}`;
}

/** Changes some parameters of the current page. False if nothing changes. */
export function setParams(changes: RouteParams) {
  const before = location.hash;
  const { page, params } = parse(before);
  location.hash = link(page, changes, params);
  return location.hash !== before;
}

export function useRoute() {
  const [hash, setHash] = useState(location.hash);
  useLayoutEffect(() => {
    const update = () => setHash(location.hash);
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  return parse(hash);
}
