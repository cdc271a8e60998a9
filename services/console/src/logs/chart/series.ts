/** Arranges the groups of a count as series over time. */

import { create } from "@bufbuild/protobuf";
import { type SearchCount, SearchCountSchema } from "@millstream/v1/search_service_pb";
import { oneLine } from "../../text/escapes";
import { compareNumbers } from "../../text/numbers";
import { type Axis, bucketIndex, bucketStart } from "../model/buckets";
import { classOf } from "../model/levels";
import type { View } from "../model/view";
import { digitsOf, figureWriter, isCount, parseStatistic } from "./statistics";

const COLORS = 10;
const NAME_LENGTH_MAX = 200;
// The axis grows by up to this many buckets at each end, for lines with unexpected times.
const MARGIN_BUCKETS = 120;
// These are zero in a bucket without lines: the counts, a sum and the number of distinct values.
const ZERO_WITHOUT_LINES = ["", "occurrences", "sum", "distinct"];
const NO_LINES = create(SearchCountSchema, { statistics: [{ value: 0 }] });

interface Extreme {
  digits: string;
  text: string;
}

export interface GroupSeries {
  name: string;
  color: string;
  condition: string;
  /** Null where a statistic has no value. */
  values: (number | null)[];
  /** The values with all their digits. */
  texts: string[];
  lines: number;
  highest?: Extreme;
  lowest?: Extreme;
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
  { groupBy, statistic }: Pick<View, "groupBy" | "statistic">,
): Graph {
  const bucketOf = (group: SearchCount) => bucketIndex(axis, Number(group.bucketStartMs));
  const isNear = (bucket: number) =>
    bucket >= -MARGIN_BUCKETS && bucket < axis.length + MARGIN_BUCKETS;
  const buckets = [...new Set(groups.map(bucketOf))].filter(isNear);
  const first = Math.min(0, ...buckets);
  const length = Math.max(axis.length - 1, ...buckets) + 1 - first;
  const write = figureWriter(groups, statistic);
  function plot(series: GroupSeries, index: number, group: SearchCount) {
    const figure = figureOf(group);
    if (figure === undefined) return;
    const digits = digitsOf(group.statistics[0]) ?? String(group.count);
    const point = { digits, text: write(group) };
    const { highest = point, lowest = point } = series;
    series.values[index] = Number.isFinite(figure) ? figure : null;
    series.texts[index] = point.text;
    series.highest = compareNumbers(digits, highest.digits) > 0 ? point : highest;
    series.lowest = compareNumbers(digits, lowest.digits) < 0 ? point : lowest;
  }
  const found = new Map<string, GroupSeries>();
  const distant = new Map<number, number>();
  for (const group of groups) {
    const { condition } = group;
    const series: GroupSeries = found.get(condition) ?? {
      name: group.values.map(valueName).join(" · ") || "All lines",
      color: "",
      condition,
      values: Array(length).fill(null),
      texts: Array(length).fill(""),
      lines: 0,
    };
    found.set(condition, series);
    series.lines += Number(group.count);
    const bucket = bucketOf(group);
    if (isNear(bucket)) plot(series, bucket - first, group);
    else distant.set(bucket, Number(group.bucketTotal));
  }
  if (ZERO_WITHOUT_LINES.includes(parseStatistic(statistic).name)) {
    for (const series of found.values()) {
      if (statistic && !series.highest) continue;
      for (const [index, text] of series.texts.entries()) if (!text) plot(series, index, NO_LINES);
    }
  }
  const size = ({ lines, highest }: GroupSeries) =>
    isCount(statistic) ? lines : Number(highest?.digits ?? -Number.MAX_VALUE);
  const sorted = [...found.values()].sort((a, b) => size(b) - size(a));
  const classes = sorted.map(({ name }) => classOf(name));
  const hasLevelColors = groupBy.join() === "level" && new Set(classes).size === classes.length;
  return {
    timesMs: Array.from({ length }, (_, index) => bucketStart(axis, first + index)),
    series: sorted.map((series, index) => ({
      ...series,
      color: hasLevelColors ? `level-${classes[index]}` : `chart-${(index % COLORS) + 1}`,
    })),
    distantLines: [...distant.values()].reduce((a, b) => a + b, 0),
  };
}
