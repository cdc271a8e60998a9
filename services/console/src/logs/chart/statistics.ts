/** The names of statistics, such as `p95(duration_ms)`. */

import { nameInQuery, unquoted } from "../model/query";

/** The functions to choose from. A URL may also name another percentile. */
export const FUNCTIONS = new Map([
  ["", "Count of lines"],
  ["sum", "Sum"],
  ["avg", "Average"],
  ["min", "Minimum"],
  ["max", "Maximum"],
  ["p50", "Median"],
  ...["p75", "p90", "p95", "p99", "p99.9"].map((name) => [name, name] as const),
  ["distinct", "Distinct values"],
]);

export function statisticText(name: string, field: string): string {
  return name && `${name}(${field && nameInQuery(field)})`;
}

export function parseStatistic(text: string): { name: string; field: string } {
  const [, name = text, field = ""] = /^([^(]+)\((.*)\)$/s.exec(text) ?? [];
  return { name, field: unquoted(field) };
}

export function lacksField(text: string): boolean {
  return text !== "" && !parseStatistic(text).field;
}
