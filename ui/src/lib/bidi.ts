// Keeps text from clients, such as U+202E in a label value, from reversing the text around it.

import { options } from "preact";

/** Replaces the characters that control the direction of text by escapes, which PromQL's strings also accept. */
export const escapeBidi = (text: string) =>
  text.replace(/\p{Bidi_Control}/gu, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/**
 * Applies `escapeBidi` to every text that is rendered from now on. `<bdi>` is not enough: U+2069 ends its isolation,
 * and the node's messages have names in the middle of a sentence.
 */
export function escapeRenderedText() {
  options.vnode = (vnode: { props: unknown }) => {
    if (typeof vnode.props === "string") vnode.props = escapeBidi(vnode.props);
  };
}
