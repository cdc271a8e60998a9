/** Completions for the query and for the list of topics. */

import type { Completions } from "../../ui/completing_input";
import { LEVELS } from "./levels";
import { type Line, REQUEST_FIELDS } from "./line";
import { canFilter, LOG_TOPICS, nameInQuery, valueInQuery } from "./query";
import schema from "./schema.json";

const CORE_FIELDS = ["level", "service", "message", "host", "logger", "trace_id", "exception"];
const OPTIONS_MAX = 10;
const NAMES_MAX = 500;
const VALUES_MAX = 50;
const VALUE_LENGTH_MAX = 80;
const NESTED = new RegExp(`^(${schema.nested.join("|")})\\.`);
// A field name or a word, then possibly an operator and the beginning of a value.
const TERM_AT_END = /(?:^|[\s(])([\w@./-]*)(?:(=|!=|[<>]=?)([^\s()"']*))?$/;

/** The field names and values that the user's searches have returned. */
export class Vocabulary {
  readonly #values = new Map<string, Set<string>>(
    [...CORE_FIELDS, ...REQUEST_FIELDS].map((name) => [name, new Set()]),
  );

  learn(lines: readonly Line[]): void {
    for (const line of lines) {
      for (const field of [...line.fields, ...line.headerFields].filter(canFilter)) {
        this.#add(field.name.replace(NESTED, ""), field.value);
      }
      this.#add("@topic", line.topic);
    }
  }

  #add(name: string, value: string | undefined): void {
    const values = this.#values.get(name) ?? new Set();
    if (this.#values.size < NAMES_MAX) this.#values.set(name, values);
    if (value && value.length <= VALUE_LENGTH_MAX && values.size < VALUES_MAX) values.add(value);
  }

  complete(query: string, caret: number): Completions {
    const before = query.slice(0, caret);
    const isInQuotes = before.replace(/\\./g, "").split('"').length % 2 === 0;
    const [, name, operator, value = ""] = (!isInQuotes && TERM_AT_END.exec(before)) || [];
    const end = caret + (/^[^\s()]*/.exec(query.slice(caret))?.[0].length ?? 0);
    if (name === undefined) return { start: caret, end, options: [] };
    if (operator) {
      const values = name === "level" ? LEVELS : [...(this.#values.get(name) ?? [])].sort();
      const options = best(values, value).map((one) => ({ text: valueInQuery(one), note: "" }));
      return {
        start: caret - value.length,
        end,
        options: options.filter(({ text }) => text !== value),
      };
    }
    const options = best([...this.#values.keys()], name).map((one) => ({
      text: `${nameInQuery(one)}${one === "level" ? ">=" : "="}`,
      note: "field",
    }));
    return { start: caret - name.length, end, options };
  }
}

/** Returns the candidates that begin with the typed text, and then those that contain it. */
function best(candidates: readonly string[], typed: string): string[] {
  const position = (one: string) => one.toLowerCase().indexOf(typed.toLowerCase());
  const found = candidates.filter((one) => position(one) >= 0);
  return found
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
  const found = best([LOG_TOPICS, ...patterns, ...topics], typed.replace(/\*$/, "")).filter(
    (one) => one !== typed,
  );
  const note = (entry: string) => {
    if (entry === LOG_TOPICS) return "all log topics";
    return counts.has(entry) ? `${counts.get(entry)} topics` : "";
  };
  return { start, end, options: found.map((one) => ({ text: one, note: note(one) })) };
}
