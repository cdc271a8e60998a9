/** Which records of a topic the table shows, as the URL describes it. */

import type { Line } from "../../logs/model/line";
import { narrowed, quoted } from "../../logs/model/query";
import { ALL_TIME } from "../../logs/model/spec";
import { withUtc } from "../../text/times";

export const PAGE_RECORDS = 50;

/** Where the first page begins. */
export type Start =
  | { kind: "newest" | "oldest" }
  | { kind: "offset"; partition: number; offset: bigint }
  | { kind: "time"; time: string }
  | { kind: "key"; key: string };

export interface Selection {
  start: Start;
  filter: string;
  /** Negative for the pages before an offset or a time. */
  page: number;
  isLive: boolean;
}

function startOf(params: URLSearchParams): Start {
  const [key, time] = [params.get("key"), params.get("time")];
  const [, partition, offset] =
    /^(\d{1,9}):(\d{1,18})$/.exec(`${params.get("partition") ?? 0}:${params.get("offset")}`) ?? [];
  if (key) return { kind: "key", key };
  if (offset) return { kind: "offset", partition: Number(partition), offset: BigInt(offset) };
  if (time) return { kind: "time", time: withUtc(time) };
  return { kind: params.get("order") === "oldest" ? "oldest" : "newest" };
}

export function isNewestFirst({ kind }: Start): boolean {
  return kind === "newest" || kind === "key";
}

export function selectionOf(params: URLSearchParams): Selection {
  const start = startOf(params);
  const isLive = params.has("live") && isNewestFirst(start);
  const page = Math.trunc(Number(params.get("page"))) || 0;
  const hasEarlierPages = start.kind === "offset" || start.kind === "time";
  return {
    start,
    filter: params.get("q") ?? "",
    page: isLive || (page < 0 && !hasEarlierPages) ? 0 : page,
    isLive,
  };
}

export function queryOf({ start, filter }: Selection): string {
  return narrowed(filter, start.kind === "key" ? `key=${quoted(start.key)}` : "");
}

/** Returns the parameters with which the logs page finds the selected records. Only the unfiltered
 * newest records of a topic with traffic get that page's short default range. */
export function logsParams(selection: Selection, hasTraffic: boolean) {
  const { start, filter, page } = selection;
  const q = queryOf(selection);
  if (start.kind === "time" && page >= 0) return { q, since: start.time };
  return { q, since: hasTraffic && start.kind === "newest" && !filter ? "" : ALL_TIME };
}

/**
 * Returns the records of one key, newest first. The term `key=7` also finds `7.0`, other letter
 * cases and a field named `key`. Offsets say better than timestamps which value is the latest, but
 * they can order only a complete history within one partition.
 */
export function historyOf(key: string, hits: readonly Line[], isComplete: boolean): Line[] {
  const lines = hits.filter((line) => line.keyText === key);
  const isOrdered = isComplete && lines.every((line) => line.partition === lines[0]?.partition);
  return isOrdered ? lines.sort((a, b) => Number(b.offset - a.offset)) : lines;
}

/** Returns a page of the records that lead away from the start, on the page's side of it. */
export function pageOf(lines: readonly Line[], page: number) {
  const skipped = (page < 0 ? -page - 1 : page) * PAGE_RECORDS;
  const rows = lines.slice(skipped, skipped + PAGE_RECORDS);
  return {
    rows: page < 0 ? rows.reverse() : rows,
    hasFurther: lines.length > skipped + PAGE_RECORDS,
  };
}
