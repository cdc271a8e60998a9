/** Asks the cluster for the counts or the statistic of a chart. */

import { search as searchCall } from "../../api/clients";
import { HOUR_MS } from "../../text/times";
import { axisOf } from "../model/buckets";
import type { Period, Spec } from "../model/spec";
import type { View } from "../model/view";
import { inBuckets } from "../search/local_counts";
import { findOldest } from "../search/reading";
import { useScan } from "../search/scan";
import type { RunningSearch } from "../search/use_search";

const BUCKETS_MAX = 72;

export async function* groupResponses(
  spec: Spec,
  { fromMs, toMs }: Period,
  { statistic, groupBy, top, asTable }: View,
  options: { signal: AbortSignal },
  totals = false,
) {
  const oldestMs = fromMs ?? (await findOldest(spec.topics, options.signal)) ?? toMs - HOUR_MS;
  const axis = axisOf(Math.min(oldestMs, toMs - 1), toMs, BUCKETS_MAX);
  const count = {
    fields: groupBy,
    totals,
    statistics: statistic ? [statistic] : [],
    ...(groupBy.length ? { top, topBy: statistic } : {}),
  };
  const call = asTable ? searchCall : inBuckets(searchCall, axis);
  for await (const { counts, progress } of call({ ...spec, count }, options)) {
    yield { counts, progress, axis };
  }
}

export function useGroups(search: RunningSearch, view: View, wanted: boolean) {
  const { statistic, groupBy, top, asTable } = view;
  return useScan(search.id, [statistic, groupBy, top, asTable], wanted, (options) =>
    groupResponses(search.pinned(), search.period, view, options),
  );
}

export type GroupScan = ReturnType<typeof useGroups>;
