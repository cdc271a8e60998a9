/** Recognizes the fields whose numbers are durations, with the broker's tables of units. */

import { fineDuration } from "../../text/numbers";
import { DAY_MS } from "../../text/times";
import schema from "../model/schema.json";

const EXPONENTS = new Map(Object.entries(schema.unitExponents));
const IMPLIED_UNITS = new Map(Object.entries(schema.impliedUnits));
const SYMBOLS = new Map([
  [-6, "ns"],
  [-3, "µs"],
  [0, "ms"],
  [3, "s"],
]);
const WORD_BOUNDARY = /[._-]|(?<=[a-z])(?=[A-Z])/;
// These have other meanings too, as in `sales_us`, so the rest of the name must suggest a time.
const AMBIGUOUS_UNITS = ["s", "sec", "us", "ns"];
const TIME_WORD = /duration|latency|elapsed|took|time|wait|delay/i;
// A larger value is probably a timestamp, as in `created_ms`.
const DURATION_MS_MAX = 10 * 365 * DAY_MS;

export interface TimeUnit {
  symbol: string;
  ms: number;
}

export function unitOfField(field: string): TimeUnit | undefined {
  const [last = "", previous] = field.split(WORD_BOUNDARY).reverse();
  const word = last.toLowerCase();
  const isRate = previous?.toLowerCase() === "per";
  const isDoubtful = isRate || (AMBIGUOUS_UNITS.includes(word) && !TIME_WORD.test(field));
  const exponent = EXPONENTS.get(IMPLIED_UNITS.get(field) ?? (isDoubtful ? "" : word));
  if (exponent === undefined) return undefined;
  return { symbol: SYMBOLS.get(exponent) ?? "", ms: 10 ** exponent };
}

/** Returns undefined if there is no unit, or if the value cannot be a duration. */
export function durationIn(unit: TimeUnit | undefined, value: number): string | undefined {
  const ms = unit && value * unit.ms;
  return ms !== undefined && Math.abs(ms) < DURATION_MS_MAX ? fineDuration(ms) : undefined;
}
