/** A search as the URL describes it. */

import type { SearchProgress } from "@millstream/v1/search_service_pb";
import type { Params } from "../../route";
import { iso } from "../../text/times";
import { topicList } from "./query";
import { leavesOutSpans } from "./spans";

export interface Spec {
  topics: string[];
  query: string;
  /** An age such as `1h`, or a time. Empty: no limit. */
  since: string;
  until: string;
  failedSpansOnly?: boolean;
}

/** The searched time. Without `fromMs`, it begins at the oldest record. */
export interface Period {
  fromMs?: number;
  toMs: number;
}

/** The value of the parameter `since` for a search without a start time. */
export const ALL_TIME = "all";
export const DEFAULT_SINCE = "1h";

export function specOf(params: URLSearchParams): Spec {
  const topics = topicList(params.get("topics") ?? "");
  const since = params.get("since") ?? DEFAULT_SINCE;
  const query = params.get("q") ?? "";
  return {
    topics: topics.length ? topics : ["*"],
    query,
    since: since === ALL_TIME ? "" : since,
    until: params.get("until") ?? "",
    failedSpansOnly: leavesOutSpans(query, params.get("spans")),
  };
}

export function periodParams(fromMs: number, toMs: number): Params {
  return { since: iso(Math.floor(fromMs)), until: iso(Math.ceil(toMs)), live: "" };
}

/** Returns the URL parameters for the time range of a search. */
export function rangeParams({ since, until }: Spec): Params {
  return { since: since || ALL_TIME, until, live: "" };
}

/** As `periodParams`, but a longer period is widened to whole seconds. */
export function zoomParams(fromMs: number, toMs: number): Params {
  const stepMs = toMs - fromMs > 10_000 ? 1_000 : 1;
  return periodParams(Math.floor(fromMs / stepMs) * stepMs, Math.ceil(toMs / stepMs) * stepMs);
}

const UNIT_MS: Record<string, number> = { s: 1e3, m: 6e4, h: 36e5, d: 864e5, w: 6048e5 };

/** Returns the milliseconds of an age such as `15m`, or undefined for any other text. */
export function ageMs(text: string): number | undefined {
  if (!/^(\d+(\.\d+)?[smhdw])+$/.test(text)) return undefined;
  let total = 0;
  for (const [, number, unit = ""] of text.matchAll(/([\d.]+)(\w)/g))
    total += Number(number) * (UNIT_MS[unit] ?? 0);
  return Math.round(total);
}

/** Returns the broker's time at the start of a search, which only a relative range reveals. */
export function brokerNowMs(spec: Spec, progress: SearchProgress | undefined): number | undefined {
  const age = ageMs(spec.since);
  return age && progress?.sinceMs !== undefined ? Number(progress.sinceMs) + age : undefined;
}
