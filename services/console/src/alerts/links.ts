/** Links from an alert to its lines. */

import { href, type Params } from "../route";
import { iso } from "../text/times";

interface Search {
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
    since: iso(Number(firstMs - search.windowMs)),
    until: lastMs ? iso(Number(lastMs)) : "",
    ...more,
  });
}
