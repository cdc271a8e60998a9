/** Describes rules and their values, and converts the durations in their forms. */

import { AlertKind, type AlertRule } from "@millstream/v1/alert_service_pb";
import { statisticLabel, unitOf } from "../logs/chart/statistics";
import { durationIn } from "../logs/chart/units";
import { oneLine } from "../text/escapes";
import { allDigits, counted, duration, listed, UNKNOWN } from "../text/numbers";

const EXACT = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 17 });
const UNIT_MS = { w: 6048e5, d: 864e5, h: 36e5, m: 6e4, s: 1e3, ms: 1 };
const DURATION_PART = /(\d+(?:\.\d+)?) *(ms|min|[smhdw])/g;
const QUANTITY = /(\bin )?[\d.,]+ (ms|min|[shd])\b/g;

/** `exact` has the digits that the double may lack. A smaller value is rounded anyway. */
export function valueText(value: number | undefined, exact = ""): string {
  if (value === undefined) return UNKNOWN;
  if (Math.abs(value) >= 1e15) return exact ? allDigits(exact) : EXACT.format(value);
  return EXACT.format(Math.abs(value) >= 1000 ? Math.round(value) : Number(value.toPrecision(4)));
}

const SEVERITIES = ["OK", "Warning", "Critical"];

export type Measure = Pick<AlertRule, "kind" | "statistic">;

/** Returns the value of a rule with its unit. That of a rule on lines depends on its statistic. */
export function measureText(
  value: number | undefined,
  { kind, statistic }: Measure,
  exact = "",
): string {
  if (value === undefined) return UNKNOWN;
  switch (kind) {
    case AlertKind.LAG:
      return duration(value * 1000);
    case AlertKind.BACKLOG:
    case AlertKind.STUCK:
    case AlertKind.RETENTION:
      return counted(value, "record");
    case AlertKind.DEAD_LETTERS:
      return counted(value, "dead letter");
    case AlertKind.HEALTH:
      return SEVERITIES[value] ?? UNKNOWN;
    default:
      return durationIn(unitOf(statistic), value) ?? valueText(value, exact);
  }
}

/** Returns the condition of a rule on consumers or health, or undefined for a rule on lines. */
function observedCondition(rule: AlertRule): string | undefined {
  const window = duration(rule.windowMs);
  const conditions: Partial<Record<AlertKind, string>> = {
    [AlertKind.LAG]: `A record waits for more than ${window}`,
    [AlertKind.BACKLOG]: `More than ${counted(rule.above, "record waits", "records wait")}`,
    [AlertKind.STUCK]: "A group is stuck",
    [AlertKind.RETENTION]: `Retention will delete unread records within ${window}`,
    [AlertKind.DEAD_LETTERS]: `A new dead letter in ${window}`,
    [AlertKind.HEALTH]: rule.findings.length
      ? "The health check has one of the chosen findings"
      : "The health check finds a problem",
  };
  return conditions[rule.kind];
}

/** A narrow column does not break a phrase such as `in 1 h`. */
export function conditionOf(rule: AlertRule): string {
  return plainCondition(rule).replace(QUANTITY, (phrase) => phrase.replaceAll(" ", "\u00a0"));
}

function plainCondition(rule: AlertRule): string {
  const observed = observedCondition(rule);
  if (observed) return observed;
  const groups = rule.groupBy.length ? `, for each ${listed(rule.groupBy)}` : "";
  const window = `${duration(rule.windowMs)}${groups}`;
  if (rule.kind === AlertKind.SILENCE) return `No lines for ${window}`;
  if (rule.kind === AlertKind.NEW_PATTERN) {
    return `A pattern that did not occur in the previous ${duration(rule.baselineMs)}`;
  }
  const isBelow = rule.kind === AlertKind.BELOW;
  const value = isBelow ? rule.below : rule.above;
  const exact = isBelow ? rule.exactBelow : rule.exactAbove;
  const number = exact ? allDigits(exact) : EXACT.format(value);
  if (rule.statistic) {
    const unit = unitOf(rule.statistic);
    const threshold = unit ? `${number} ${unit.symbol}` : number;
    return `${statisticLabel(rule.statistic)} ${isBelow ? "below" : "above"} ${threshold} in ${window}`;
  }
  const lines = `${number} ${value === 1 ? "line" : "lines"}`;
  return `${isBelow ? "Fewer" : "More"} than ${lines} in ${window}`;
}

export function groupText(group: Record<string, string>): string {
  const pairs = Object.entries(group).map(([field, value]) => `${field}=${value || '""'}`);
  return oneLine(pairs.toSorted().join(", "), 300);
}

/** The history has only an ID for a pattern whose sample lines the server could not read. */
export function eventGroupText(group: Record<string, string>): string {
  const text = groupText(group);
  const id = /^pattern=([0-9a-f]{16})$/.exec(text)?.[1];
  return id ? `Pattern ${id} (no sample line could be read)` : text;
}

/** Returns a duration without rounding, such as `90s`, or an empty string for zero. */
export function durationInput(ms: bigint): string {
  const [unit, size] = Object.entries(UNIT_MS).find(([, size]) => Number(ms) % size === 0) ?? [];
  return ms && size ? `${Number(ms) / size}${unit}` : "";
}

/** Parses a duration such as `5m` or `1h30m`, or returns undefined if the text is none. */
export function durationMs(text: string): bigint | undefined {
  let total = 0;
  const rest = text.replace(DURATION_PART, (_, number, unit) => {
    total += Number(number) * UNIT_MS[unit.replace("min", "m") as keyof typeof UNIT_MS];
    return "";
  });
  if (rest.trim() || total < 1 || total > Number.MAX_SAFE_INTEGER) return undefined;
  return BigInt(Math.round(total));
}

/** Parses the duration in a field. The error names the field by its `label`. */
export function parseDuration(text: string, label: string): bigint {
  const ms = durationMs(text);
  if (!ms) throw new Error(`“${label}” needs a duration such as 30s, 5m, 2h or 1d.`);
  return ms;
}

/** Parses a duration that an empty text or a zero turns off. */
export function parseDelay(text: string, label: string): bigint {
  return /^(0+ *(ms|min|[smhdw])?)?$/.test(text) ? 0n : parseDuration(text, label);
}
