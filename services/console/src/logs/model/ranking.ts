/** Decides which fields come first, and how a field is best charted. */

import type { FieldSummary } from "@millstream/v1/search_fields_pb";

const FIRST = ["level", "service", "status", "path"];
// The row of a line shows these anyway.
const LAST = ["message", "exception", "time"];
const CATEGORIES_MAX = 50;
const RARE_SHARE = 0.02;
const LABEL = /(^|[._-])(p?id|status|code|port|version|number|lineno|time)$|Id$|Code$/;
const DURATION = /duration|latency|elapsed|_time$|_ms$/i;

/** True for an amount such as a duration, and false for a number that only names something. */
export function isMeasure({ name, types }: FieldSummary): boolean {
  return types[0] === "number" && (DURATION.test(name) || !LABEL.test(name));
}

/** Returns the field with which a statistic begins. */
export function likelyMeasure(fields: readonly FieldSummary[]): string {
  const names = fields.filter(isMeasure).map(({ name }) => name);
  return names.find((name) => DURATION.test(name)) ?? names[0] ?? "";
}

/** Sorts good filters before measures and rare fields, and those before IDs and free text. */
export function ranked(fields: readonly FieldSummary[]): FieldSummary[] {
  const rareLines = RARE_SHARE * Math.max(...fields.map(({ lines }) => Number(lines)));
  function rank(field: FieldSummary): number {
    if (FIRST.includes(field.name)) return FIRST.indexOf(field.name) - FIRST.length;
    if (LAST.includes(field.name)) return 3;
    if (isMeasure(field) || field.lines < rareLines) return 1;
    const isUnique = field.lines > 1 && field.distinctValues >= field.lines;
    return isUnique || field.distinctValues > CATEGORIES_MAX || /_id$/.test(field.name) ? 2 : 0;
  }
  return fields.toSorted((a, b) => rank(a) - rank(b));
}
