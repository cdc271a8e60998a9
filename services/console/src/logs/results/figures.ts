/** The results of the tabs other than Lines as rows for a spreadsheet, beginning with the titles. */

import { PatternChange, type PatternSummary } from "@millstream/v1/search_patterns_pb";
import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { sentence } from "../../api/failure";
import type { Cell } from "../../text/csv";
import { counted } from "../../text/numbers";
import { iso } from "../../text/times";
import { digitsOf } from "../chart/statistics";
import type { GroupScan } from "../chart/use_groups";
import type { View } from "../model/view";
import type { PatternScan } from "../patterns/use_patterns";

export interface Figures {
  rows: Cell[][];
  /** Sentences about the data that the rows lack. Empty if they are complete. */
  omission: string;
}

function omissionOf(progress?: SearchProgress, summary?: PatternSummary): string {
  const gaps = new Set(progress?.failures.map((gap) => `${gap.topic}:${gap.partition}`)).size;
  return [
    progress?.cut && sentence(progress.cut.message),
    summary?.omittedPatterns && `It omits ${counted(summary.omittedPatterns, "pattern")}.`,
    summary?.ungroupedLines &&
      `${counted(Number(summary.ungroupedLines), "line")} could not be grouped.`,
    gaps && `${counted(gaps, "partition")} could not be searched.`,
  ]
    .filter(Boolean)
    .join(" ");
}

export function patternFigures(
  { responses = [], progress }: PatternScan,
  { onlyNew }: View,
): Figures {
  const summary = responses.at(-1)?.summary;
  const rows = responses
    .flatMap(({ patterns }) => patterns)
    .filter(({ change }) => change || !onlyNew)
    .map(({ template, level, count, change, firstMs, lastMs, example, query, problem }) => [
      ...[template, level, count, change ? PatternChange[change]?.toLowerCase() : ""],
      ...[iso(Number(firstMs)), iso(Number(lastMs)), example?.text, query],
      ...(problem ? [problem.occurrences, problem.versions.join(" "), example?.traceId] : []),
    ]);
  const titles = ["pattern", "level", "count", "change", "first", "last", "example", "query"];
  if (summary?.hasProblems) titles.push("occurrences", "versions", "trace_id");
  return { rows: [titles, ...rows], omission: omissionOf(progress, summary) };
}

export function groupFigures({ responses = [], progress }: GroupScan, view: View): Figures {
  const { asTable, groupBy, statistic } = view;
  const rows = responses
    .flatMap(({ counts }) => counts)
    .sort((a, b) => Number(a.bucketStartMs ?? 0) - Number(b.bucketStartMs ?? 0))
    .map(({ bucketStartMs, values, count, statistics }) => [
      ...(asTable ? [] : [iso(Number(bucketStartMs))]),
      ...values,
      count,
      ...statistics.map(digitsOf).map((digits) => (digits ? { digits } : undefined)),
    ]);
  const titles = [...(asTable ? [] : ["time"]), ...groupBy, "count", statistic];
  return { rows: [titles.filter(Boolean), ...rows], omission: omissionOf(progress) };
}
