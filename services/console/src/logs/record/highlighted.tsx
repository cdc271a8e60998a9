import { escaped } from "../../text/escapes";

/** Marks the pieces of a text that matched the query. `text` has already been escaped. */
export function Highlighted({ text, matches }: { text: string; matches: readonly string[] }) {
  if (!matches.length) return text;
  const literals = matches
    .toSorted((a, b) => b.length - a.length)
    .map((match) => escaped(match).replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  const pieces = text.split(new RegExp(`(${literals.join("|")})`));
  // biome-ignore lint/suspicious/noArrayIndexKey: the pieces have no other identity.
  return pieces.map((piece, index) => (index % 2 ? <mark key={index}>{piece}</mark> : piece));
}
