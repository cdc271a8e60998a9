/** Links from an alert to its lines. */

import { ALL_SPANS } from "../logs/model/spans";
import { href, type Params } from "../route";
import { iso } from "../text/times";

/** The window of a silence is empty, so its link also covers this time before the window. */
const BEFORE_SILENCE_MS = 3_600_000n;

interface Search {
  isSilence: boolean;
  topics: string[];
  query: string;
  windowMs: bigint;
}

/** Covers the windows that ended from `firstMs` to `lastMs`. A `lastMs` of zero means now. */
export function linesHref(
  search: Search,
  firstMs: bigint,
  lastMs: bigint,
  more: Params = {},
): string {
  return href("logs", "", {
    topics: search.topics.join(","),
    q: search.query,
    since: iso(Number(firstMs - search.windowMs - (search.isSilence ? BEFORE_SILENCE_MS : 0n))),
    until: lastMs ? iso(Number(lastMs)) : "",
    ...ALL_SPANS,
    ...more,
  });
}
