// The URL fragment holds the page and its state, so links can be shared and work under any path prefix.

import { useLayoutEffect, useState } from "preact/hooks";

export type RouteParams = Record<string, string | string[] | undefined>;

function parse(hash: string) {
  const [, page = "", search = ""] = hash.match(/^#\/([^?]*)(.*)/) ?? [];
  return { page, params: new URLSearchParams(search) };
}

/** Returns the URL of a page, omitting empty parameters. */
export function link(page: string, params: RouteParams = {}, kept = new URLSearchParams()) {
  for (const [name, values] of Object.entries(params)) {
    kept.delete(name);
    for (const value of [values || []].flat()) kept.append(name, value);
  }
  return kept.size ? `#/${page}?${kept}` : `#/${page}`;
}

/** Updates parameters of the current page. Returns whether the URL changed. */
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
