/** Arranges the groups of a count as series over time. */

import type { SearchCount } from "@millstream/v1/search_service_pb";
import { oneLine } from "../../text/escapes";
import type { Axis } from "../model/buckets";
import { classOf } from "../model/levels";

const COLORS = 10;
const NAME_LENGTH_MAX = 200;
// The axis grows by up to this many buckets at each end, for lines with unexpected times.
const MARGIN_BUCKETS = 120;

export interface GroupSeries {
  name: string;
  color: string;
  condition: string;
  /** Null where a statistic has no value. */
  values: (number | null)[];
  lines: number;
  highest?: number;
  lowest?: number;
}

export interface Graph {
  timesMs: number[];
  series: GroupSeries[];
  /** The number of lines whose times are too far from the others to be drawn. */
  distantLines: number;
}

export function valueName(value: string): string {
  return oneLine(value, NAME_LENGTH_MAX) || "(none)";
}

/** Returns a group's statistic, or its count if none was requested. */
export function figureOf({ statistics: [statistic], count }: SearchCount): number | undefined {
  return statistic ? statistic.value : Number(count);
}

export function graphOf(
  groups: readonly SearchCount[],
  axis: Axis,
  fields: readonly string[],
): Graph {
  const bucketOf = (group: SearchCount) =>
    Math.round((Number(group.bucketStartMs) - axis.firstMs) / axis.intervalMs);
  const isNear = (bucket: number) =>
    bucket >= -MARGIN_BUCKETS && bucket < axis.length + MARGIN_BUCKETS;
  const buckets = [...new Set(groups.map(bucketOf))].filter(isNear);
  const first = Math.min(0, ...buckets);
  const length = Math.max(axis.length - 1, ...buckets) + 1 - first;
  const isCount = !groups[0]?.statistics.length;
  const found = new Map<string, GroupSeries>();
  const distant = new Map<number, number>();
  for (const group of groups) {
    const { condition } = group;
    const series: GroupSeries = found.get(condition) ?? {
      name: group.values.map(valueName).join(" · ") || "All lines",
      color: "",
      condition,
      values: Array(length).fill(isCount ? 0 : null),
      lines: 0,
    };
    found.set(condition, series);
    series.lines += Number(group.count);
    const [bucket, figure] = [bucketOf(group), figureOf(group)];
    if (!isNear(bucket)) distant.set(bucket, Number(group.bucketTotal));
    else if (figure !== undefined) {
      series.values[bucket - first] = Number.isFinite(figure) ? figure : null;
      series.highest = Math.max(series.highest ?? figure, figure);
      series.lowest = Math.min(series.lowest ?? figure, figure);
    }
  }
  const size = (series: GroupSeries) =>
    isCount ? series.lines : (series.highest ?? -Number.MAX_VALUE);
  const sorted = [...found.values()].sort((a, b) => size(b) - size(a));
  const classes = sorted.map(({ name }) => classOf(name));
  const hasLevelColors = fields.join() === "level" && new Set(classes).size === classes.length;
  return {
    timesMs: Array.from({ length }, (_, index) => axis.firstMs + (first + index) * axis.intervalMs),
    series: sorted.map((series, index) => ({
      ...series,
      color: hasLevelColors ? `level-${classes[index]}` : `chart-${(index % COLORS) + 1}`,
    })),
    distantLines: [...distant.values()].reduce((a, b) => a + b, 0),
  };
}
