/** Quotes text as one word of a POSIX shell command. Every variable part of a printed command must go through this. */
export function shellWord(text: string) {
  return /^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
