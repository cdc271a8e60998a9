/** Formats points in time in the browser's time zone. A record's timestamp may be any number. */

import { duration } from "./numbers";

export const HOUR_MS = 3_600_000;
export const DAY_MS = 24 * HOUR_MS;

const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
// Creating it loads the data of all time zones, which most pages do not need.
let zoneFormat: Intl.DateTimeFormat | undefined;

const padded = (value: number, digits = 2) => String(value).padStart(digits, "0");

const offsetMs = (ms: number) => -new Date(ms).getTimezoneOffset() * 60_000 || 0;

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

export function zonedDateTime(ms: number | bigint): string {
  return format(ms, () => `${dateTime(ms)} ${zone(ms)}`);
}

/** The start has its own zone if the clock has changed during the period. */
export function period(fromMs: number, toMs: number): string {
  const start = zone(fromMs) === zone(toMs) ? dateTime(fromMs) : zonedDateTime(fromMs);
  return `${start} to ${day(fromMs) === day(toMs) ? clock(toMs) : dateTime(toMs)} ${zone(toMs)}`;
}

export function iso(ms: number): string {
  return format(ms, (date) => date.toISOString().replace(".000Z", "Z"));
}

/** Returns the name that the zone has at a time, such as EST in winter and EDT in summer. */
export function zone(ms: number | bigint): string {
  const date = new Date(Number(ms));
  zoneFormat ??= new Intl.DateTimeFormat("en-US", { timeZoneName: "short" });
  const parts = Number.isNaN(date.getTime()) ? [] : zoneFormat.formatToParts(date);
  return parts.find((part) => part.type === "timeZoneName")?.value ?? "local time";
}

/** Names the zones of a list of times, or the present zone if the list is empty. */
export function zones(timesMs: readonly number[]): string {
  const timeByOffset = new Map(timesMs.map((ms) => [offsetMs(ms), ms]));
  return [...timeByOffset.values()].map(zone).join(" and ") || zone(Date.now());
}

/** Brokers read a time without a zone, as in a link or a saved search, as UTC. This names that zone
 * for the browser and for the command line, which would assume local time. */
export function withUtc(text: string): string {
  if (/^\d{4}-\d\d-\d\dT[\d:.]+$/.test(text)) return `${text}Z`;
  return /^(today|yesterday|\d{4}-\d\d-\d\d|\d\d:)[ \d:.]*$/i.test(text) ? `${text} UTC` : text;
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

/** Returns the reading of the local clock, rounded down to a whole interval or a whole day. */
function clockMs(ms: number, intervalMs: number): number {
  const unitMs = Math.min(intervalMs, DAY_MS);
  return Math.floor((ms + offsetMs(ms)) / unitMs) * unitMs;
}

/** A longer interval keeps to the local clock, so that a day may have 23 or 25 hours. An hour that
 * the clock repeats remains two hours. */
export function followsClock(intervalMs: number): boolean {
  return intervalMs > HOUR_MS;
}

/** Returns the start of the interval that is `count` intervals after the one that contains `ms`. */
export function intervalStart(ms: number, intervalMs: number, count = 0): number {
  const readingMs = clockMs(ms, intervalMs) + count * intervalMs;
  const fixedMs = readingMs - offsetMs(ms);
  if (!followsClock(intervalMs)) return fixedMs;
  return new Date(1970, 0, 1, 0, 0, 0, readingMs).getTime() || fixedMs;
}

/** Returns the number of the interval that contains `ms`. That with the number 0 begins at
 * `firstMs`. */
export function intervalNumber(firstMs: number, intervalMs: number, ms: number): number {
  const elapsedMs = followsClock(intervalMs)
    ? clockMs(ms, intervalMs) - clockMs(firstMs, intervalMs)
    : ms - firstMs;
  return Math.floor(elapsedMs / intervalMs);
}
