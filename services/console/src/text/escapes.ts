/** Makes the characters visible that could hide or reorder a text. */

// Control characters except tabs and line breaks, and invisible characters that steer the layout.
const HIDDEN = /[^\P{Cc}\t\n]|[\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu;

export function escaped(text: string): string {
  return text.replaceAll("\r\n", "\n").replace(HIDDEN, (character) => {
    const code = character.charCodeAt(0).toString(16);
    return code.length > 2 ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
  });
}

/** Returns the beginning of a text, on one line. */
export function oneLine(text: string, lengthMax: number): string {
  const start = escaped(text.slice(0, lengthMax)).trimEnd().replaceAll("\n", " ↵ ");
  return text.length > lengthMax ? `${start}…` : start;
}

/** Quotes a word for a POSIX shell. Control characters are written as escapes, so that pasting the
 * word cannot control the terminal. */
export function shellWord(text: string): string {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (!/\p{Cc}/u.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  const hex = (character: string) =>
    [...new TextEncoder().encode(character)]
      .map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`)
      .join("");
  return `$'${text.replace(/[\\']/g, "\\$&").replace(/\p{Cc}/gu, hex)}'`;
}
