/** The results of the tabs Patterns and Chart as rows for a spreadsheet, beginning with the titles. */

import { PatternChange } from "@millstream/v1/search_patterns_pb";
import { iso } from "../../text/times";
import type { GroupScan } from "../chart/use_groups";
import type { View } from "../model/view";
import type { PatternScan } from "../patterns/use_patterns";

export type Figures = (string | number | bigint | undefined)[][];

export function patternFigures({ responses = [] }: PatternScan, { onlyNew }: View): Figures {
  const rows = responses
    .flatMap(({ patterns }) => patterns)
    .filter(({ change }) => change || !onlyNew)
    .map(({ template, level, count, change, firstMs, lastMs, example, query }) => [
      ...[template, level, count, change ? PatternChange[change]?.toLowerCase() : ""],
      ...[iso(Number(firstMs)), iso(Number(lastMs)), example?.text, query],
    ]);
  return [["pattern", "level", "count", "change", "first", "last", "example", "query"], ...rows];
}

export function groupFigures({ responses = [] }: GroupScan, view: View): Figures {
  const { asTable, groupBy, statistic } = view;
  const rows = responses
    .flatMap(({ counts }) => counts)
    .map(({ bucketStartMs, values, count, statistics }) => [
      ...(asTable ? [] : [iso(Number(bucketStartMs))]),
      ...values,
      count,
      ...statistics.map(({ largeInteger, value }) => (largeInteger ? BigInt(largeInteger) : value)),
    ]);
  const titles = [...(asTable ? [] : ["time"]), ...groupBy, "count", statistic];
  return [titles.filter(Boolean), ...rows];
}
