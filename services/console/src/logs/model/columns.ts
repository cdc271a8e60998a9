/** The fields that a list of lines shows as columns. */

import type { Field, Line } from "./line";
import schema from "./schema.json";

export const DEFAULT_COLUMNS = ["level", "service"];
const WIDTH_MIN = 8;
const WIDTH_MAX = 36;
const PAIR = /(?:^|[\s([,;])([\w.@-]+)=(?:"([^"]*)"|([^\s,;)\]]*))/g;
const PREFIXES = ["", ...[...schema.nested, "message"].map((name) => `${name}.`)];

/** True if a query finds the field under this name. */
export function hasName(line: Line, field: Field, name: string): boolean {
  if (line.decoding.isEvent) return field.name === name;
  return PREFIXES.some((prefix) => field.name === prefix + name);
}

/** Queries also find `name=value` within a message, which a hit does not list among its fields. */
function pairIn(message: string, name: string): string {
  if (!message.includes(`${name}=`)) return "";
  for (const [, key, quoted, bare] of message.matchAll(PAIR)) {
    if (key === name) return quoted ?? bare ?? "";
  }
  return "";
}

/** Returns the values of a field, or an empty text if the line lacks it. */
export function cellText(line: Line, name: string): string {
  if (name === "@topic") return line.topic;
  if (name === "@partition") return String(line.partition);
  if (name === "@offset") return String(line.offset);
  if (name === "message") return line.message;
  if (name === "request_id" && line.core?.requestId) return line.core.requestId;
  const { isEvent } = line.decoding;
  const own = line.fields.filter((field) => hasName(line, field, name));
  if (!own.length && name === "key" && line.key) return line.shownKey ?? "";
  const headerNames = [name, `headers.${name}`];
  const found = own.length
    ? own
    : line.headerFields.filter(({ name }) => headerNames.includes(name));
  if (!found.length) return isEvent ? "" : pairIn(line.message, name);
  return found.map(({ value }) => value ?? "null").join(", ");
}

/** As `cellText`, except that the topic stands in for a missing service. */
export function shownCell(line: Line, name: string): string {
  if (name !== "service") return cellText(line, name);
  return (line.decoding.isEvent && cellText(line, name)) || line.source;
}

/** Omits the column of levels from a list of events that have none. */
export function shownColumns(columns: readonly string[], lines: readonly Line[]) {
  const lacksLevels =
    lines.some((line) => line.decoding.isEvent) && !lines.some((line) => cellText(line, "level"));
  return lacksLevels ? columns.filter((name) => name !== "level") : columns;
}

/** Returns the number of characters that fits a column's title and its values in these lines. */
export function columnWidth(lines: readonly Line[], name: string): number {
  const lengths = lines.map((line) => shownCell(line, name).length);
  return Math.min(WIDTH_MAX, Math.max(WIDTH_MIN, name.length, ...lengths));
}
