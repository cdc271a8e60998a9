/** Formats points in time in the browser's time zone. A record's timestamp may be any number. */

import { duration } from "./numbers";

export const HOUR_MS = 3_600_000;
export const DAY_MS = 24 * HOUR_MS;

const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
// Creating it loads the data of all time zones, which most pages do not need.
let zoneFormat: Intl.DateTimeFormat | undefined;

const padded = (value: number, digits = 2) => String(value).padStart(digits, "0");

function format(ms: number | bigint, write: (date: Date) => string): string {
  const date = new Date(Number(ms));
  return Number.isNaN(date.getTime()) ? String(ms) : write(date);
}

export function day(ms: number | bigint): string {
  return format(ms, (date) => {
    const year = date.getFullYear() === new Date().getFullYear() ? "" : `, ${date.getFullYear()}`;
    return `${MONTHS[date.getMonth()]} ${date.getDate()}${year}`;
  });
}

export function clock(ms: number | bigint): string {
  return format(ms, (date) =>
    [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => padded(part)).join(":"),
  );
}

export function preciseClock(ms: number): string {
  return format(ms, (date) => `${clock(ms)}.${padded(date.getMilliseconds(), 3)}`);
}

export function dateTime(ms: number | bigint): string {
  return format(ms, () => `${day(ms)} ${clock(ms)}`);
}

export function period(fromMs: number, toMs: number): string {
  return `${dateTime(fromMs)} to ${day(fromMs) === day(toMs) ? clock(toMs) : dateTime(toMs)}`;
}

export function iso(ms: number): string {
  return format(ms, (date) => date.toISOString().replace(".000Z", "Z"));
}

export function zone(): string {
  zoneFormat ??= new Intl.DateTimeFormat("en-US", { timeZoneName: "short" });
  const parts = zoneFormat.formatToParts();
  return parts.find((part) => part.type === "timeZoneName")?.value ?? "local time";
}

export function ago(ms: number | bigint): string {
  const elapsed = Date.now() - Number(ms);
  return elapsed < 2_000 ? "just now" : `${duration(Math.round(elapsed / 1000) * 1000)} ago`;
}

/** Returns the value of an `<input type="datetime-local">`. */
export function inputTime(ms: number): string {
  const date = new Date(ms);
  const ymd = [padded(date.getFullYear(), 4), padded(date.getMonth() + 1), padded(date.getDate())];
  return `${ymd.join("-")}T${clock(ms)}`;
}
