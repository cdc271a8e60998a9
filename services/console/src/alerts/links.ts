/** Links from an alert to its lines, or to the page of its subject. */

import { ALL_SPANS } from "../logs/model/spans";
import { href, type Params } from "../route";
import { iso } from "../text/times";
import { durationInput } from "./wording";

interface Search {
  topics: string[];
  query: string;
  windowMs: bigint;
  linesSinceMs: bigint;
  linesUntilMs: bigint;
}

/**
 * The server knows the period of the lines. Events that version 0.5.0 stored lack it, and link to
 * the windows that ended from `firstMs` to `lastMs`. A `lastMs` of zero means now.
 */
export function linesHref(
  search: Search,
  firstMs: bigint,
  lastMs: bigint,
  more: Params = {},
): string {
  const untilMs = search.linesUntilMs || lastMs;
  return href("logs", "", {
    topics: search.topics.join(","),
    q: search.query,
    since: iso(Number(search.linesSinceMs || firstMs - search.windowMs)),
    until: untilMs ? iso(Number(untilMs)) : "",
    ...ALL_SPANS,
    ...more,
  });
}

/** Links to the group, the queue or the cluster that an alert on consumers or health is about. */
export function subjectLink(group: Record<string, string>): { href: string; title: string } {
  if (group.group) return { href: href("groups", group.group), title: "Show the group" };
  if (group.queue) return { href: href("queues", group.queue), title: "Show the queue" };
  return { href: href("cluster"), title: "Show the cluster" };
}

/** Links to the lines of a rule's current window. The logs page takes whole seconds. */
export function windowHref(rule: Pick<Search, "topics" | "query" | "windowMs">): string {
  const since = durationInput(((rule.windowMs + 999n) / 1000n) * 1000n);
  return href("logs", "", { topics: rule.topics.join(","), q: rule.query, since, ...ALL_SPANS });
}
