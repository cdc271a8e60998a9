/** Completions for the query and for the list of topics. */

import type { FieldList, FieldSummary } from "@millstream/v1/search_fields_pb";
import { compact } from "../../text/numbers";
import type { Completions } from "../../ui/completing_input";
import { LEVELS } from "./levels";
import { canFilter, LOG_TOPICS, nameInQuery, unquoted, valueInQuery } from "./query";
import { ranked } from "./ranking";

// These are offered until the cluster has responded.
const CORE_FIELDS = ["level", "service", "message", "host", "logger", "trace_id", "exception"];
const OPTIONS_MAX = 50;
// A name or a phrase, then possibly an operator and a value. The last quote may still be open.
// The quoted value of `word` or `extract` stands in angle brackets.
const TERM =
  /("(?:\\.|[^"\\])*"?|'[^']*'?|[^\s()"=!<>~]+)(?:(===|!?[=~]|[<>]=?)(<?(?:"(?:\\.|[^"\\])*"?|'[^']*'?)>?|[^\s()]*))?/g;
const EXTRACT_TERM = /^extract(_regex)?=<(["']).+\2>$/s;

/** The fields that the broker derives from other fields, and does not list. */
export const DERIVED_FIELDS = [
  { text: "@route", note: "endpoint" },
  { text: "@pattern", note: "kind of line" },
];
export const DERIVED_NUMBERS = [{ text: "@duration_ms", note: "any duration" }];

interface Term {
  /** The field whose value is being typed. Undefined while a name is being typed. */
  field?: string;
  typed: string;
  /** The part of the query that a completion replaces. */
  start: number;
  end: number;
}

/** Returns undefined where nothing can be completed, as in a phrase or a regular expression. */
export function termAt(query: string, caret: number): Term | undefined {
  for (const { 0: whole, 1: name = "", 2: operator = "", index } of query.matchAll(TERM)) {
    const end = index + whole.length;
    if (caret < index || caret > end) continue;
    const valueStart = index + name.length + operator.length;
    if (caret <= index + name.length) {
      if (/^["']/.test(name)) return undefined;
      return { typed: query.slice(index, caret), start: index, end: valueStart };
    }
    if (caret < valueStart || operator.endsWith("~") || name === "@pattern") return undefined;
    if (query[valueStart] === "<") return undefined;
    return {
      field: unquoted(name),
      typed: unquoted(query.slice(valueStart, caret)),
      start: valueStart,
      end,
    };
  }
  return { typed: "", start: caret, end: caret };
}

/** Returns the finished terms of a query that define fields. */
export function extractTerms(query: string): string[] {
  return query.match(TERM)?.filter((term) => EXTRACT_TERM.test(term)) ?? [];
}

/** `list` has all fields while a name is being typed, and otherwise the field of the value. */
export function completeQuery(
  list: FieldList | undefined,
  query: string,
  caret: number,
): Completions {
  const term = termAt(query, caret);
  if (!term) return { start: caret, end: caret, options: [] };
  const { field, typed, start, end } = term;
  const options =
    field === undefined ? nameOptions(list?.fields ?? [], typed) : valueOptions(field, list, typed);
  return { start, end, options: options.filter(({ text }) => text !== query.slice(start, end)) };
}

type Options = Completions["options"];

const plain = (text: string) => ({ text, note: "" });

function nameOptions(fields: readonly FieldSummary[], typed: string): Options {
  const names = ranked(fields).map(({ name, types }) => ({ text: name, note: types[0] ?? "" }));
  const others = [...(names.length ? [] : CORE_FIELDS), "@topic", "@route", "@duration_ms"].filter(
    (name) => !names.some(({ text }) => text === name),
  );
  return best([...names, ...others.map(plain)], typed).map(({ text, note }) => ({
    text: `${nameInQuery(text)}${text === "level" ? ">=" : "="}`,
    note,
  }));
}

function valueOptions(name: string, list: FieldList | undefined, typed: string): Options {
  if (name === "level") return best(LEVELS.map(plain), typed);
  const values = (list?.fields[0]?.values ?? [])
    .filter(({ value }) => canFilter({ name, value, searchable: true }))
    .map(({ value, count, countError }) => ({
      text: value,
      note: `${countError || list?.provisional ? "≥" : ""}${compact(Number(count))}`,
    }));
  return best(values, typed).map(({ text, note }) => ({ text: valueInQuery(text), note }));
}

/** Returns the options that begin with the typed text, and then those that contain it. */
export function best(options: Options, typed: string): Options {
  const position = ({ text }: Options[number]) => text.toLowerCase().indexOf(typed.toLowerCase());
  return options
    .filter((option) => position(option) >= 0)
    .sort((a, b) => Math.sign(position(a)) - Math.sign(position(b)))
    .slice(0, OPTIONS_MAX);
}

/** Offers topics, and patterns for the prefixes that several topics share. */
export function completeTopics(
  topics: readonly string[],
  text: string,
  caret: number,
): Completions {
  const start = text.slice(0, caret).search(/[^\s,]*$/);
  const end = start + text.slice(start).search(/[\s,]|$/);
  const counts = new Map([["*", topics.length]]);
  for (const topic of topics) {
    for (const { index } of topic.matchAll(/[._-]/g)) {
      const pattern = `${topic.slice(0, index + 1)}*`;
      counts.set(pattern, (counts.get(pattern) ?? 0) + 1);
    }
  }
  const patterns = [...counts].filter(([, count]) => count > 1).map(([pattern]) => pattern);
  const typed = text.slice(start, end);
  const note = (entry: string) => {
    if (entry === LOG_TOPICS) return "all log topics";
    return counts.has(entry) ? `${counts.get(entry)} topics` : "";
  };
  const options = [LOG_TOPICS, ...patterns, ...topics]
    .filter((entry) => entry !== typed)
    .map((entry) => ({ text: entry, note: note(entry) }));
  return { start, end, options: best(options, typed.replace(/\*$/, "")) };
}
