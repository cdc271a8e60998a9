/**
 * Turns counts by time into the daily volume of each group of lines, by the rules of
 * `millstream usage`. The tests of both run test/usage_cases.json.
 *
 * A *day* is 24 hours, counted back from now, so the last day is complete. Only the first day of a
 * group may be *partial*, because the stored lines or the group's own lines begin within it.
 */

import type { SearchCount } from "@millstream/v1/search_service_pb";
import { count, decimal, sum, UNKNOWN } from "../text/numbers";
import { DAY_MS } from "../text/times";

export const DAYS = 7;
const LAST_DAY = DAYS - 1;
const ALL_DAYS = [...Array(DAYS).keys()];

export interface Week {
  endMs: number;
  /** The first day that the stored lines cover from its start. `DAYS` if there is none. */
  firstWholeDay: number;
}

export interface Volume {
  /** The bytes of the whole week. */
  sizeBytes: number;
  /** A few hours are not extrapolated: without a whole day, the averages are the sums. */
  linesPerDay: number;
  bytesPerDay: number;
  /** Oldest first. */
  dailyLines: number[];
  dailyBytes: number[];
  /** The daily average before the last day. 0 if no such day is certainly whole. */
  usualBytes: number;
  /** The bytes of the last day, divided by the earlier daily average. Infinity for a group that
   * began in the last two days. Undefined if no earlier day is certainly whole. */
  growth?: number;
}

export interface GroupVolume extends Volume {
  value: string;
  condition: string;
}

/** `totals` count all lines, also before the week. The first line may be anywhere in its day. */
export function weekOf(totals: readonly SearchCount[], endMs: number): Week {
  const firstMs = Math.min(endMs - 1, ...totals.map(({ bucketStartMs }) => Number(bucketStartMs)));
  const wholeDays = Math.ceil((endMs - firstMs) / DAY_MS) - 1;
  return { endMs, firstWholeDay: Math.max(0, DAYS - wholeDays) };
}

/** False if a line is in several groups, because its field is an array. */
export function hasEachLineOnce(counts: readonly SearchCount[]): boolean {
  const totals = new Map(counts.map((bucket) => [bucket.bucketStartMs, bucket.bucketTotal]));
  return sum([...totals.values()], Number) === sum(counts, (bucket) => bucket.count);
}

function mean(numbers: readonly number[], days: readonly number[]): number {
  return days.length && sum(days, (day) => numbers[day]) / days.length;
}

export function volumeOf(counts: readonly SearchCount[], week: Week): Volume {
  const dayOf = ({ bucketStartMs }: SearchCount) =>
    DAYS + Math.floor((Number(bucketStartMs) - week.endMs) / DAY_MS);
  const byDay = ALL_DAYS.map((day) => counts.filter((bucket) => dayOf(bucket) === day));
  const dailyLines = byDay.map((buckets) => sum(buckets, (bucket) => bucket.count));
  const dailyBytes = byDay.map((buckets) => sum(buckets, ({ statistics }) => statistics[0]?.value));
  return volumeOfDays(dailyLines, dailyBytes, week);
}

function growthOf(dailyBytes: readonly number[], usualBytes: number): number | undefined {
  return usualBytes ? (dailyBytes[LAST_DAY] ?? 0) / usualBytes : undefined;
}

function volumeOfDays(dailyLines: number[], dailyBytes: number[], { firstWholeDay }: Week): Volume {
  const firstDay = dailyLines.findIndex(Boolean);
  const ownDays = firstDay < 0 ? [] : ALL_DAYS.slice(firstDay);
  const mayBePartial = firstDay !== 0 || firstWholeDay > 0;

  /** A partial day would lower an average, so it counts only if it is alone or has a burst. */
  function averaged(days: number[]): number[] {
    if (days.length < 2 || !mayBePartial) return days;
    const later = days.slice(1);
    return (dailyBytes[firstDay] ?? 0) > mean(dailyBytes, later) ? days : later;
  }

  const earlier = averaged(ownDays.slice(0, -1));
  const lacksWholeDay = mayBePartial && earlier.every((day) => day === firstDay);
  const usualBytes = lacksWholeDay ? 0 : mean(dailyBytes, earlier);
  const isNew = firstDay > firstWholeDay && firstDay >= LAST_DAY - 1;
  return {
    sizeBytes: sum(dailyBytes, Number),
    linesPerDay: mean(dailyLines, averaged(ownDays)),
    bytesPerDay: mean(dailyBytes, averaged(ownDays)),
    dailyLines,
    dailyBytes,
    usualBytes,
    growth: isNew ? Infinity : growthOf(dailyBytes, usualBytes),
  };
}

/** Each group is averaged from its own first line, so the total adds up the averages of the groups
 * and of the unlisted lines. It is scaled down if lines are in several groups. */
export function totalVolume(whole: Volume, groups: readonly Volume[], week: Week): Volume {
  const unlisted = (key: "dailyLines" | "dailyBytes") =>
    whole[key].map((all, day) => Math.max(0, all - sum(groups, (group) => group[key][day])));
  const parts = [...groups, volumeOfDays(unlisted("dailyLines"), unlisted("dailyBytes"), week)];
  function added(key: "linesPerDay" | "bytesPerDay" | "usualBytes", size: (of: Volume) => number) {
    return size(whole) && (sum(parts, (part) => part[key]) * size(whole)) / sum(parts, size);
  }
  const usualBytes = added("usualBytes", ({ sizeBytes }) => sizeBytes);
  return {
    ...whole,
    linesPerDay: added("linesPerDay", ({ dailyLines }) => sum(dailyLines, Number)),
    bytesPerDay: added("bytesPerDay", ({ sizeBytes }) => sizeBytes),
    usualBytes,
    growth: growthOf(whole.dailyBytes, usualBytes) ?? whole.growth,
  };
}

/** Returns the groups with the most bytes first. */
export function groupVolumes(counts: readonly SearchCount[], week: Week): GroupVolume[] {
  const groups = new Map<string, SearchCount[]>();
  for (const bucket of counts) {
    groups.set(bucket.condition, [...(groups.get(bucket.condition) ?? []), bucket]);
  }
  return [...groups]
    .map(([condition, own]) => ({
      ...volumeOf(own, week),
      value: own[0]?.values[0] ?? "",
      condition,
    }))
    .sort((a, b) => b.sizeBytes - a.sizeBytes);
}

export function hasDoubled(growth: number | undefined): boolean {
  return growth !== undefined && growth >= 2;
}

export function growthText(growth: number | undefined): string {
  if (growth === undefined) return UNKNOWN;
  if (growth === Infinity) return "new";
  if (hasDoubled(growth))
    return `×${growth < 10 ? decimal(Math.round(10 * growth) / 10) : count(growth)}`;
  const change = Math.round(100 * (growth - 1));
  if (!change) return "0%";
  return change > 0 ? `+${change}%` : `−${-change}%`;
}
