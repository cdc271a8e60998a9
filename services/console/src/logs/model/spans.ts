/** Decides which spans a search shows. By default, the spans that did not fail are left out. */

import { narrowed, requiredTerms } from "./query";
import schema from "./schema.json";

/** The parameter for a link whose figures have counted all spans. */
export const ALL_SPANS = { spans: "all" };
const SPAN_TERM =
  /(?<!NOT \(?)\b(span_kind|span_id|parent_span_id|trace_id)\s*(=|~|in\b|IN\b)|\b[0-9a-f]{32}\b/;
const ERROR_TERM = /^level(>=|=+)error$/i;
/** Matches every line, and asks for spans. */
const ANY_SPAN = "span_kind=* OR span_kind!=*";

/** True if a query cannot match a span that did not fail. */
export function findsOnlyErrors(query: string): boolean {
  return requiredTerms(query).some((term) => ERROR_TERM.test(term));
}

/** `choice` is the parameter `spans`. Without it, a query about spans or a trace shows them all. */
export function leavesOutSpans(query: string, choice?: string | null): boolean {
  if (findsOnlyErrors(query) || choice === "all") return false;
  return choice === "failed" || !SPAN_TERM.test(query);
}

/** Which spans a page shows. Undefined: it has no spans, or the choice makes no difference. */
export type ShownSpans = "all" | "failed" | undefined;

/** Returns the query with which a command or an alert rule finds the lines of a page. */
export function queryForCommand(query: string, shown: ShownSpans): string {
  return shown === "failed" ? narrowed(query, schema.spanFilter) : query;
}

/** Explains the condition that `queryForCommand` adds, if a query has it. */
export function spanFilterHint(query: string): string | undefined {
  const hint = "The condition NOT (span_kind=* …) leaves out the spans that did not fail.";
  return query.includes(schema.spanFilter) ? hint : undefined;
}

/** Returns the query with which a panel finds the lines of a page. A panel follows the default. */
export function queryForPanel(query: string, shown: ShownSpans): string {
  if (!shown || leavesOutSpans(query) === (shown === "failed")) return query;
  return narrowed(query, shown === "failed" ? schema.spanFilter : ANY_SPAN);
}
