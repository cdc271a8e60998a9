/**
 * Writes the format for a line with marks, so that it also matches similar lines.
 *
 * With a mark on `35`, the line `12:00:01 order 7 took 35 ms on web` gives a parser the pattern
 * `<_> order <_> took <ms> ms<_>`. A search needs only the text near the marks: `took <ms> ms`.
 * In a pattern, a field stops at the text that follows it. Where that would split the line
 * differently than the marks do, the format is a regular expression.
 */

import { ParserSyntax } from "@millstream/v1/parser_service_pb";
import { type Mark, markAt } from "./marks";
import type { Format, Scope } from "./notations";
import { isSeparator, isUnit, joined, type Part } from "./parts";

const SKIPPED = "_";
const NUMBER = String.raw`-?\d+(?:\.\d+)?`;

/** Fixed text, or the value of a field in the marked line. */
interface Piece {
  text: string;
  /** Undefined for fixed text. */
  name?: string;
}

/** There must be at least one mark. */
export function markedFormat(parts: readonly Part[], marks: readonly Mark[], scope: Scope): Format {
  const before = parts.slice(0, marks[0]?.first);
  const label = before.findLastIndex(({ kind, varies }) => kind === "word" && !varies);
  const startsAtLabel = scope === "search" && label >= 0;
  const end = endOfContext(parts, marks.at(-1)?.last ?? 0);
  const pieces = piecesOf(parts, marks, startsAtLabel ? label : 0, end);
  const rest = joined(parts.slice(end));
  const last = pieces.at(-1);
  // In a search, a pattern matches anywhere, and a field at its end takes only one word.
  const suitsSearch = startsAtLabel && !(last?.name && /\s/.test(last.text));
  const isPattern =
    (scope === "parser" || suitsSearch) &&
    !(last?.name && rest) &&
    pieces.every((piece, index) => suitsPattern(piece, pieces[index + 1]));
  if (isPattern) {
    const tail = scope === "parser" && rest ? `<${SKIPPED}>` : "";
    return { syntax: ParserSyntax.PATTERN, format: pieces.map(inPattern).join("") + tail };
  }
  const after = rest ? { text: rest, name: SKIPPED } : undefined;
  const texts = pieces.map((piece, index) => inExpression(piece, pieces[index + 1] ?? after));
  return { syntax: ParserSyntax.REGEX, format: (startsAtLabel ? "" : "^") + texts.join("") };
}

/** After the last mark, a format keeps only a unit or one separator, since free text may follow. */
function endOfContext(parts: readonly Part[], lastMarked: number): number {
  const [next, second] = parts.slice(lastMarked + 1);
  if (next?.kind === "space" && second && (isUnit(second) || second.text === "|")) {
    return lastMarked + 3;
  }
  return lastMarked + (next && (isSeparator(next) || isUnit(next)) ? 2 : 1);
}

function piecesOf(parts: readonly Part[], marks: readonly Mark[], start: number, end: number) {
  const pieces: Piece[] = [];
  function add(text: string, name?: string) {
    const last = pieces.at(-1);
    if (last && last.name === name) last.text += text;
    else pieces.push({ text, name });
  }
  for (const [offset, { text, varies }] of parts.slice(start, end).entries()) {
    const mark = markAt(marks, start + offset);
    if (mark) add(text, mark.name || SKIPPED);
    else if (!varies) add(text);
    // A date and a clock are skipped separately, so that the space between them is not taken for
    // the end of the time.
    else for (const word of text.split(/( +)/)) add(word, word.trim() ? SKIPPED : undefined);
  }
  return pieces;
}

function unpadded(text: string): string {
  return text.replace(/ +/g, " ");
}

/** Returns how often a value contains the text that follows it. */
function falseEnds(value: Piece, next: Piece): number {
  return unpadded(value.text).split(unpadded(next.text)).length - 1;
}

function suitsPattern(piece: Piece, next: Piece | undefined): boolean {
  if (!piece.name || !next) return true;
  // The broker recognizes where a time ends.
  return !next.name && (piece.name === "time" || !falseEnds(piece, next));
}

function inPattern({ text, name }: Piece): string {
  return name ? `<${name}>` : unpadded(text).replace(/[<\\]/g, "\\$&");
}

function literal(text: string): string {
  return text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&").replace(/ +/g, " +");
}

function inExpression(piece: Piece, next: Piece | undefined): string {
  if (!piece.name) return literal(piece.text);
  const shape = shapeOf(piece, next);
  return piece.name === SKIPPED ? shape : `(?P<${piece.name}>${shape})`;
}

function shapeOf(value: Piece, next: Piece | undefined): string {
  if (!next) return ".*";
  if (!next.name) {
    const count = falseEnds(value, next);
    return count ? `(?:.*?${literal(next.text)}){${count}}.*?` : ".*?";
  }
  // Without text between two values, only the kinds of their characters separate them.
  if (new RegExp(`^${NUMBER}$`).test(value.text)) return NUMBER;
  return literal(value.text).replace(/(\d+)|[A-Za-z]+/g, (_, digits) =>
    digits ? "\\d+" : "[A-Za-z]+",
  );
}
