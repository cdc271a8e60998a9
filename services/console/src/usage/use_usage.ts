/** Asks the cluster for the lines and bytes of the last days. */

import { useState } from "react";
import { search } from "../api/clients";
import { useScan } from "../logs/search/scan";
import { DAY_MS, HOUR_MS, iso } from "../text/times";
import { DAYS } from "./model";

const BYTES = "sum(@bytes)";
const GROUPS_MAX = 100;

/** The totals need a search of their own, because groups can overlap, and small ones are omitted.
 * It runs once for all groupings. */
export function useUsage(topics: string[], field: string) {
  const [endMs] = useState(Date.now);
  const range = { since: iso(endMs - DAYS * DAY_MS), until: iso(endMs) };
  const request = { topics, ...range };
  const counting = { statistics: [BYTES], originMs: BigInt(endMs) };
  // A line in the day before the week shows that the week's first day is whole.
  const since = iso(endMs - (DAYS + 1) * DAY_MS);
  const totals = useScan(topics.join(), "", true, (options) =>
    search({ ...request, since, count: { ...counting, intervalMs: BigInt(HOUR_MS) } }, options),
  );
  const grouping = { fields: [field], intervalMs: BigInt(DAY_MS), top: GROUPS_MAX, topBy: BYTES };
  const groups = useScan(topics.join(), field, totals.activity === "idle", (options) =>
    search({ ...request, count: { ...counting, ...grouping } }, options),
  );
  return { endMs, range, totals, groups };
}

export type UsageScans = ReturnType<typeof useUsage>;
