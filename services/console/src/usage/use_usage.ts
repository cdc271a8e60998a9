/** Asks the cluster for the lines and bytes of the last days. */

import type { SearchResponse } from "@millstream/v1/search_service_pb";
import { useState } from "react";
import { search } from "../api/clients";
import { type ScanState, useScan } from "../logs/search/scan";
import { DAY_MS, iso } from "../text/times";
import { DAYS, groupVolumes, hasEachLineOnce, totalVolume, volumeOf, weekOf } from "./model";

const BYTES = "sum(@bytes)";
const GROUPS_MAX = 100;

function countsOf({ responses }: ScanState<SearchResponse>) {
  return responses?.flatMap(({ counts }) => counts) ?? [];
}

/** Usually, the week is searched once. The totals need a search of their own only if groups overlap
 * or were omitted. The figures are valid once `scan` is idle. */
export function useUsage(topics: string[], field: string) {
  const [endMs] = useState(Date.now);
  const id = topics.join();
  const range = { since: iso(endMs - DAYS * DAY_MS), until: iso(endMs) };
  const daily = { intervalMs: BigInt(DAY_MS), originMs: BigInt(endMs) };
  const sizes = { ...daily, statistics: [BYTES] };
  const grouping = { ...sizes, fields: [field], top: GROUPS_MAX, topBy: BYTES };
  const groups = useScan(id, field, true, (options) =>
    search({ topics, ...range, count: grouping }, options),
  );
  // A line in the day before the week shows that the week's first day is whole.
  const dayBefore = { since: iso(endMs - (DAYS + 1) * DAY_MS), until: range.since };
  const earlier = useScan(id, "", true, (options) =>
    search({ topics, ...dayBefore, count: daily }, options),
  );
  const needsTotals =
    groups.activity === "idle" &&
    (Boolean(groups.progress?.cut) || !hasEachLineOnce(countsOf(groups)));
  const totals = useScan(id, "", needsTotals, (options) =>
    search({ topics, ...range, count: sizes }, options),
  );

  const whole = needsTotals ? totals : groups;
  const week = weekOf([...countsOf(earlier), ...countsOf(whole)], endMs);
  const rows = groupVolumes(countsOf(groups), week);
  const total = totalVolume(volumeOf(countsOf(whole), week), rows, week);
  const scans = [groups, whole, earlier];
  const scan =
    scans.find(({ activity }) => activity !== "idle") ??
    scans.find(({ progress }) => progress?.failures.length) ??
    groups;
  return { range, week, rows, total, scan, groups };
}
