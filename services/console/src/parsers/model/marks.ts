/** The ranges of a line's parts that a user has marked as fields. */

import { isSeparator, isUnit, joined, type Part } from "./parts";

export interface Mark {
  /** The indexes of the first and the last part. */
  first: number;
  last: number;
  name: string;
}

const NAMED_KINDS = ["time", "level", "method", "path"];

export function markAt(marks: readonly Mark[], index: number): Mark | undefined {
  return marks.find(({ first, last }) => first <= index && index <= last);
}

/** Returns the index of the next part that is not a space, or `index` at the edge of the line. */
export function neighbour(parts: readonly Part[], index: number, step: 1 | -1): number {
  const next = parts[index + step]?.kind === "space" ? index + 2 * step : index + step;
  return parts[next] ? next : index;
}

function likelyName(parts: readonly Part[], first: number, last: number): string {
  const key = /([A-Za-z]\w*)=["']?$/.exec(joined(parts.slice(0, first)))?.[1];
  if (key) return key;
  if (first < last) return last === parts.length - 1 ? "message" : "field";
  const kind = parts[first]?.kind ?? "";
  if (NAMED_KINDS.includes(kind)) return kind;
  const next = parts.slice(last + 1).find((part) => !isSeparator(part));
  return kind === "number" && next && isUnit(next) ? next.text.replace("µ", "u") : "field";
}

/** Marks the parts between two indexes. The new mark replaces those that it overlaps, and keeps a
 * name that the user gave to one of them. The result is in the order of the line. */
export function withMark(
  parts: readonly Part[],
  marks: readonly Mark[],
  from: number,
  to: number,
): Mark[] {
  const [first, last] = [Math.min(from, to), Math.max(from, to)];
  const others = marks.filter((mark) => mark.last < first || mark.first > last);
  const named = marks.find((mark) => !others.includes(mark) && !/^field\d*$/.test(mark.name));
  const stem = likelyName(parts, first, last);
  let name = stem;
  for (let number = 2; others.some((mark) => mark.name === name); number++) name = stem + number;
  return [...others, { first, last, name: named?.name ?? name }].sort((a, b) => a.first - b.first);
}
