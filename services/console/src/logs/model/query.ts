/** Builds queries in the syntax of `millstream search`. */

import type { Field } from "./line";

/** The name by which a search selects all log topics. */
export const LOG_TOPICS = "@logs";
const KEYWORD = /^(AND|OR|NOT)$/;
// A quote within a word, as in don't, is an ordinary character.
const QUOTED = /(?<=^|[\s(),=<>~]|\b(?:AND|OR|NOT))(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')/g;
const VALUE_LENGTH_MAX = 1_000;

export function quoted(text: string): string {
  return `"${text.replace(/["\\]/g, "\\$&")}"`;
}

/** Removes the quotes around a name or a value. The closing quote may be missing. */
export function unquoted(text: string): string {
  return /^["']/.test(text) ? text.replace(/^.|\\(["'\\])|["']$/g, "$1") : text;
}

export function nameInQuery(name: string): string {
  return /^[\w@][\w.@/-]*$/.test(name) && !KEYWORD.test(name) ? name : quoted(name);
}

export function valueInQuery(value: string): string {
  return /^[\w./@-]+$/.test(value) && !KEYWORD.test(value) ? value : quoted(value);
}

/** Returns the quote and the text with which a row shows a value, so that a query can repeat them. */
export function shownValue(value: string): [quote: string, text: string] {
  if (/^[^\s"'()*=<>~][^\s"()*]*$/.test(value) && !/^(AND|OR|NOT)('|$)/.test(value)) {
    return ["", value];
  }
  const text = value.replace(/\\(?=["'\\]|$)/g, "\\\\");
  return text.includes('"') && !text.includes("'")
    ? ["'", text]
    : ['"', text.replaceAll('"', '\\"')];
}

/** False for values that a one-line query cannot hold, and for text that was not valid UTF-8. */
export function canFilter({ name, value = "", searchable }: Field): boolean {
  return (
    searchable &&
    name !== "" &&
    value.length <= VALUE_LENGTH_MAX &&
    !/[\n\r\0\ufffd]/.test(name + value)
  );
}

/** Returns the term for the lines that have this field's value, or for all other lines. */
export function termFor({ name, value }: Pick<Field, "name" | "value">, wanted = true): string {
  if (value === undefined) return `${nameInQuery(name)}${wanted ? "!=" : "="}*`;
  return `${nameInQuery(name)}${wanted ? "=" : "!="}${valueInQuery(value)}`;
}

/** Returns the words of a query, with a placeholder for each quoted text and parenthesis. */
function outerWords(query: string): string[] {
  let outer = query.replace(QUOTED, " x ");
  for (let before = ""; before !== outer;) {
    before = outer;
    outer = outer.replace(/\([^()]*\)/g, " x ");
  }
  return outer.split(/\s+/);
}

/** True if a part of a query would also apply to any terms after it. */
function needsParentheses(query: string): boolean {
  return query.startsWith("case=<any>") || outerWords(query).includes("OR");
}

/** Returns the simple terms, such as `level>=error`, that every hit of a query matches. */
export function requiredTerms(query: string): string[] {
  const words = outerWords(query);
  return words.includes("OR") ? [] : words.filter((_, index) => words[index - 1] !== "NOT");
}

/** Returns the query for the lines that match all of some queries. An extraction defines its
 * fields for the whole query, even within parentheses. */
export function narrowed(...queries: string[]): string {
  const parts = [...new Set(queries.map((query) => query.trim()).filter(Boolean))];
  return parts
    .map((part) => (parts.length > 1 && needsParentheses(part) ? `(${part})` : part))
    .join(" ");
}

export function topicList(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}
