/**
 * Counts in the buckets of the local clock.
 *
 * Brokers count in buckets of a fixed length. After a change to or from daylight saving time, those
 * begin an hour early or late, and the day of the change has another length. Statistics cannot be
 * added up, so each such stretch that has hits is counted again, in buckets that suit it.
 */

import { create } from "@bufbuild/protobuf";
import {
  type SearchCount,
  type SearchProgress,
  SearchProgressSchema,
  SearchRequestSchema,
  type SearchResponse,
} from "@millstream/v1/search_service_pb";
import { followsClock, iso } from "../../text/times";
import { type Axis, bucketIndex, bucketStart } from "../model/buckets";
import { narrowed } from "../model/query";
import type { Search } from "./responses";

// These leave half of what a query may have to the user's own query.
const CONDITION_TERMS_MAX = 100;
const CONDITION_LENGTH_MAX = 4_096;

/** Buckets of one length, which one search can count. */
interface Stretch {
  fromMs: number;
  toMs: number;
  intervalMs: number;
}

/** Returns a search that counts in the buckets of `axis`. */
export function inBuckets(call: Search, axis: Axis): Search {
  return async function* (init, options) {
    const request = create(SearchRequestSchema, init);
    const { count } = request;
    const buckets = { intervalMs: BigInt(axis.intervalMs), originMs: BigInt(axis.firstMs) };
    const counting = count && { ...count, ...buckets, nameSeries: followsClock(axis.intervalMs) };
    const shifted: SearchCount[] = [];
    let progress = create(SearchProgressSchema);
    // Only this search covers the whole time range, so it selects the top series and has the totals.
    for await (const response of call({ ...request, count: counting }, options)) {
      progress = response.progress ?? progress;
      const counts: SearchCount[] = [];
      for (const group of response.counts) (isAligned(axis, group) ? counts : shifted).push(group);
      const provisionalCounts = response.provisionalCounts.map((group) => nearest(axis, group));
      yield { ...response, counts, provisionalCounts };
    }

    const series = new Map(shifted.map((group) => [group.series, group]));
    const indexes = new Set(shifted.flatMap((group) => overlappedBuckets(axis, group)));
    const query = progress.cut ? queryFor(request.query, [...series.values()]) : request.query;
    for (const { fromMs, toMs, intervalMs } of stretchesOf(axis, indexes)) {
      const sinceMs = Math.max(fromMs, Number(progress.sinceMs ?? -Infinity));
      const untilMs = Math.min(toMs, Number(progress.untilMs ?? Infinity));
      if (sinceMs >= untilMs) continue;
      const again = {
        ...request,
        query,
        since: iso(sinceMs),
        until: iso(untilMs),
        provisional: false,
        skipDiagnosis: true,
        count: counting && {
          ...counting,
          ...{ intervalMs: BigInt(intervalMs), originMs: BigInt(fromMs), top: 0, totals: false },
        },
      };
      // A failure may be temporary, so only the last response of each search has the final ones.
      const earlier = progress;
      for await (const response of call(again, options)) {
        progress = withFailures(earlier, response);
        const counts = response.counts.flatMap((group) => {
          const first = series.get(group.series);
          if (!first || !indexes.has(bucketIndex(axis, Number(group.bucketStartMs)))) return [];
          // Each search names a series by its own most frequent spelling.
          return { ...group, values: first.values, condition: first.condition };
        });
        yield { ...response, counts, progress };
      }
    }
  };
}

function isAligned(axis: Axis, { bucketStartMs }: SearchCount): boolean {
  if (bucketStartMs === undefined || !followsClock(axis.intervalMs)) return true;
  const startMs = Number(bucketStartMs);
  // A sender's clock may be so far off that no calendar has the time.
  if (!/^\d{4}-/.test(iso(startMs))) return true;
  const index = bucketIndex(axis, startMs);
  return (
    bucketStart(axis, index) === startMs &&
    bucketStart(axis, index + 1) === startMs + axis.intervalMs
  );
}

/** Moves a provisional group to the bucket that has most of its time. */
function nearest(axis: Axis, group: SearchCount): SearchCount {
  if (isAligned(axis, group)) return group;
  const index = bucketIndex(axis, Number(group.bucketStartMs) + axis.intervalMs / 2);
  return { ...group, bucketStartMs: BigInt(bucketStart(axis, index)) };
}

function overlappedBuckets(axis: Axis, group: SearchCount): number[] {
  const startMs = Number(group.bucketStartMs);
  const first = bucketIndex(axis, startMs);
  const last = bucketIndex(axis, startMs + axis.intervalMs - 1);
  return Array.from({ length: last + 1 - first }, (_, step) => first + step);
}

function stretchesOf(axis: Axis, indexes: Iterable<number>): Stretch[] {
  const stretches: Stretch[] = [];
  for (const index of [...indexes].sort((a, b) => a - b)) {
    const [fromMs, toMs] = [bucketStart(axis, index), bucketStart(axis, index + 1)];
    const intervalMs = toMs - fromMs;
    const last = stretches.at(-1);
    if (last?.intervalMs === intervalMs && (fromMs - last.fromMs) % intervalMs === 0) {
      last.toMs = toMs;
    } else if (intervalMs) {
      stretches.push({ fromMs, toMs, intervalMs });
    }
  }
  return stretches;
}

/** Spares the broker and the browser the other series, which may be very many. */
function queryFor(query: string, top: readonly SearchCount[]): string {
  const condition = top.map((group) => `(${group.condition})`).join(" OR ");
  const terms = top.flatMap((group) => group.values).length;
  const fits = terms <= CONDITION_TERMS_MAX && condition.length <= CONDITION_LENGTH_MAX;
  return fits ? narrowed(query, condition) : query;
}

function withFailures(progress: SearchProgress, response: SearchResponse): SearchProgress {
  const all = [...progress.failures, ...(response.progress?.failures ?? [])];
  const byPartition = new Map(all.map((gap) => [`${gap.topic}:${gap.partition}`, gap]));
  return { ...progress, failures: [...byPartition.values()] };
}
