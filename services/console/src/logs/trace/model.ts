/** Arranges the rows of a trace, and recognizes ids and examples. The broker builds the tree. */

import type { LogPattern } from "@millstream/v1/search_patterns_pb";
import type { SearchCount } from "@millstream/v1/search_service_pb";
import type { TraceRow } from "@millstream/v1/search_traces_pb";
import type { Params } from "../../route";
import { fineDuration } from "../../text/numbers";
import { classOf } from "../model/levels";
import { placeId, ROUTE } from "../model/line";
import type { View } from "../model/view";

const PASTED_ID = /^(?:trace_id=)?"?(?:00-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?"?$/i;
// Without its field, an id of 64 bits could as well be that of a span, or a number.
const SHORT_ID = /^trace_id="?([0-9a-f]{12,31})"?$/i;
const TYPICAL_DURATION = /^(?:p[\d.]+|median|avg|max)\(@duration_ms\)$/;
export const SLOWEST = "slowest";

export interface Entry {
  /** Stays the same when a wider search adds rows. */
  key: string;
  row: TraceRow;
  descendants: number;
}

export function nsText(ns: number | bigint): string {
  return fineDuration(Number(ns) / 1e6);
}

/** Returns a time or a duration as a share of the time axis. */
export function percentOf(ns: number, totalNs: number): string {
  return `${totalNs ? (100 * ns) / totalNs : 0}%`;
}

export function entriesOf(rows: readonly TraceRow[]): Entry[] {
  const entries = rows.map((row, index) => ({
    key: row.topic ? placeId(row) : row.spanId,
    row,
    descendants: rows.length - index - 1,
  }));
  const ancestors: Entry[] = [];
  entries.forEach((entry, index) => {
    while ((ancestors.at(-1)?.row.depth ?? -1) >= entry.row.depth) {
      (ancestors.pop() as Entry).descendants -= rows.length - index;
    }
    ancestors.push(entry);
  });
  return entries;
}

/** Leaves out the descendants of the collapsed entries. */
export function visibleEntries(entries: readonly Entry[], collapsed: ReadonlySet<string>): Entry[] {
  const visible: Entry[] = [];
  for (let index = 0; index < entries.length; index++) {
    const entry = entries[index] as Entry;
    visible.push(entry);
    if (collapsed.has(entry.key)) index += entry.descendants;
  }
  return visible;
}

/** Returns the trace id if a query consists of one, or of a `traceparent` header. The broker
 * normalizes it. */
export function pastedTraceId(query: string): string | undefined {
  return (PASTED_ID.exec(query.trim()) ?? SHORT_ID.exec(query.trim()))?.[1]?.toLowerCase();
}

/** Returns the parameter with which the lines of an error pattern open one of their traces. */
export function patternExample({ level, isException }: LogPattern): Params {
  return { example: isException || classOf(level) === "error" ? "newest" : "" };
}

/** As `patternExample`, for the slowest request of a route whose duration is shown. */
export function routeExample({ statistics: [measured] }: SearchCount, view: View): Params {
  const isRouteDuration = view.groupBy.includes(ROUTE) && TYPICAL_DURATION.test(view.statistic);
  return isRouteDuration && measured?.value !== undefined ? { example: SLOWEST } : {};
}
