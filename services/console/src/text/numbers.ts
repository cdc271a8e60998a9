/** Formats counts, sizes, rates and durations. */

const WHOLE = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const DECIMAL = new Intl.NumberFormat("en-US", { maximumFractionDigits: 2 });
const SIGNIFICANT = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en-US", {
  notation: "compact",
  maximumSignificantDigits: 3,
});
const BYTE_UNITS = ["B", "kB", "MB", "GB", "TB", "PB"];
/** Stands for a value that is not known. */
export const UNKNOWN = "–";

type Quantity = number | bigint | undefined;

export function count(value: Quantity): string {
  return value === undefined ? UNKNOWN : WHOLE.format(value);
}

export function compact(value: number): string {
  return COMPACT.format(value);
}

/** Returns a measurement with up to two decimals, or with three significant digits if it is small. */
export function decimal(value: number | undefined): string {
  if (value === undefined) return UNKNOWN;
  if (value && (Math.abs(value) >= 1e21 || Math.abs(value) < 1e-6)) return value.toExponential(2);
  return (Math.abs(value) < 1 ? SIGNIFICANT : DECIMAL).format(value);
}

/** Returns an estimate: a whole number, or three significant digits if it is below 100. */
export function significant(value: number): string {
  return decimal(Math.abs(value) < 100 ? Number(value.toPrecision(3)) : Math.round(value));
}

/** Groups the thousands of a number in decimal notation, and keeps all its digits. */
export function allDigits(text: string): string {
  return text.replace(/(?<=^-?)\d+/, (whole) => WHOLE.format(BigInt(whole)));
}

export function isNumber(text: string): boolean {
  return /^-?\d+(\.\d+)?(e[-+]?\d+)?$/i.test(text);
}

/** Orders two texts that are numbers, also by the digits that a double cannot hold. */
export function compareNumbers(a: string, b: string): number {
  const difference = Number(a) - Number(b);
  if (difference || !/^[-\d.]+$/.test(a + b)) return difference || 0;
  const scaled = (text: string) => {
    const [whole = "", fraction = ""] = text.split(".");
    return BigInt(whole + fraction.padEnd(Math.max(a.length, b.length), "0"));
  };
  return Math.sign(Number(scaled(a) - scaled(b)));
}

/** Only none and all are shown as 0% and 100%. */
export function percent(share: number): string {
  if (share > 0 && share < 0.01) return "<1%";
  return share > 0.99 && share < 1 ? ">99%" : `${Math.round(100 * share) || 0}%`;
}

/** Returns, for example, `1 topic` or `1,200 topics`. */
export function counted(value: number | bigint, noun: string, plural = `${noun}s`): string {
  return `${count(value)} ${Number(value) === 1 ? noun : plural}`;
}

function rounded(value: number): string {
  return value >= 100 ? WHOLE.format(value) : SIGNIFICANT.format(Math.round(value * 10) / 10);
}

export function bytes(value: Quantity): string {
  if (value === undefined) return UNKNOWN;
  let scaled = Number(value);
  let unit = 0;
  for (; scaled >= 1000 && unit < BYTE_UNITS.length - 1; unit++) scaled /= 1000;
  return `${unit ? rounded(scaled) : count(scaled)} ${BYTE_UNITS[unit]}`;
}

export function rate(perSecond: number | undefined): string {
  if (perSecond === undefined) return UNKNOWN;
  return perSecond > 0 && perSecond < 0.05 ? "<0.1/s" : `${rounded(perSecond)}/s`;
}

export function byteRate(perSecond: number | undefined): string {
  return perSecond === undefined ? UNKNOWN : `${bytes(perSecond)}/s`;
}

export function duration(value: Quantity): string {
  if (value === undefined) return UNKNOWN;
  const ms = Number(value);
  if (ms === 0) return "0 s";
  if (ms < 1000) return `${count(ms)} ms`;
  if (ms < 10_000) return `${rounded(ms / 1000)} s`;
  let rest = Math.round(ms / 1000);
  const parts: string[] = [];
  for (const [unit, seconds] of [
    ["d", 86_400],
    ["h", 3_600],
    ["min", 60],
    ["s", 1],
  ] as const) {
    const whole = Math.floor(rest / seconds);
    rest %= seconds;
    if (whole || parts.length) parts.push(whole ? `${count(whole)} ${unit}` : "");
  }
  return parts.slice(0, 2).join(" ").trim();
}

/** As `duration`, rounded up to seconds, for a time that counts from a periodic sample. */
export function sampledDuration(ms: Quantity): string {
  return duration(ms === undefined ? ms : Math.ceil(Number(ms) / 1000) * 1000);
}

/** As `duration`, with three significant digits for a measurement of less than a minute. */
export function fineDuration(ms: number): string {
  if (ms < 0) return `-${fineDuration(-ms)}`;
  const short = Number(ms.toPrecision(3));
  if (!short || short >= 60_000) return duration(ms);
  if (short >= 1000) return `${SIGNIFICANT.format(short / 1000)} s`;
  if (short >= 1) return `${SIGNIFICANT.format(short)} ms`;
  if (short >= 0.001) return `${SIGNIFICANT.format(short * 1e3)} µs`;
  return `${decimal(short * 1e6)} ns`;
}

/** Joins names as in a sentence: `a, b and 3 more`. */
export function listed(names: readonly (string | number)[], limit = 5): string {
  const shown =
    names.length > limit ? [...names.slice(0, limit), `${names.length - limit} more`] : names;
  return shown.length < 2 ? shown.join("") : `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}`;
}

/** Returns, for example, `0–3, 7` for the numbers 0, 1, 2, 3 and 7. */
export function ranges(numbers: readonly number[]): string {
  const runs: [number, number][] = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const last = runs.at(-1);
    if (last?.[1] === number - 1) last[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}

export function sum<T>(items: readonly T[], value: (item: T) => Quantity): number {
  return items.reduce((total, item) => total + Number(value(item) ?? 0), 0);
}
