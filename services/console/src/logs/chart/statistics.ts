/** The names of statistics, such as `p95(duration_ms)`, and their results. */

import type { SearchCount, SearchStatistic } from "@millstream/v1/search_service_pb";
import { allDigits, count, decimal, significant, UNKNOWN } from "../../text/numbers";
import { DURATION } from "../model/line";
import { nameInQuery, unquoted } from "../model/query";
import { durationIn, type TimeUnit, unitOfField } from "./units";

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
  ["occurrences", "Requests, by an ID"],
]);

const COUNTING_FUNCTIONS = ["distinct", "occurrences"];
const EXACT_FUNCTIONS = ["sum", "min", "max"];
// Amounts of money have up to this many decimals. Longer fractions are not padded.
const PADDED_DECIMALS_MAX = 4;

export function statisticText(name: string, field: string): string {
  return name && `${name}(${field && nameInQuery(field)})`;
}

export function parseStatistic(text: string): { name: string; field: string } {
  const [, name = text, field = ""] = /^([^(]+)\((.*)\)$/s.exec(text) ?? [];
  return { name, field: unquoted(field) };
}

export function countsRequests(text: string): boolean {
  return parseStatistic(text).name === "occurrences";
}

/** Returns the name of a statistic as a label shows it. It is empty for a count of lines. */
export function statisticLabel(text: string): string {
  const { name, field } = parseStatistic(text);
  if (countsRequests(text)) return "Requests";
  return field === DURATION && unitOf(text) ? `${name} duration` : text;
}

/** Returns the unit of a statistic's results, if they are durations. */
export function unitOf(text: string): TimeUnit | undefined {
  const { name, field } = parseStatistic(text);
  return COUNTING_FUNCTIONS.includes(name) ? undefined : unitOfField(field);
}

/** True for a count of lines or of requests, which a graph shows as bars. */
export function isCount(text: string): boolean {
  return !text || countsRequests(text);
}

/** Returns a result with all the digits that the broker has sent. */
export function digitsOf(result: SearchStatistic | undefined): string | undefined {
  return result?.largeInteger || result?.exactDecimal || result?.value?.toString();
}

/**
 * Returns a function that writes a group's result of the statistic `text`, or its count without one.
 * A duration gets a unit. Other exact results are not rounded, and get the same number of decimals
 * in all `groups`.
 */
export function figureWriter(groups: readonly SearchCount[], text: string) {
  const isExact = EXACT_FUNCTIONS.includes(parseStatistic(text).name);
  const unit = unitOf(text);
  const decimals = groups.reduce((most, { statistics: [result] }) => {
    return Math.max(most, /\.(\d+)$/.exec(digitsOf(result) ?? "")?.[1]?.length ?? 0);
  }, 0);
  const padded = (digits: string) => {
    if (!decimals || decimals > PADDED_DECIMALS_MAX || digits.includes("e")) return digits;
    const [whole, fraction = ""] = digits.split(".");
    return `${whole}.${fraction.padEnd(decimals, "0")}`;
  };
  return ({ statistics: [result], count: lines }: SearchCount): string => {
    if (!text) return count(lines);
    const { value, relativeError } = result ?? {};
    if (value === undefined) return UNKNOWN;
    if (!Number.isFinite(value) && !result?.largeInteger) return decimal(value);
    const duration = durationIn(unit, value);
    if (relativeError) return `≈ ${duration ?? significant(value)}`;
    if (duration) return duration;
    if (isExact) return allDigits(padded(digitsOf(result) ?? ""));
    return `${Math.abs(value) > Number.MAX_SAFE_INTEGER ? "≈ " : ""}${decimal(value)}`;
  };
}

export function lacksField(text: string): boolean {
  return text !== "" && !parseStatistic(text).field;
}
