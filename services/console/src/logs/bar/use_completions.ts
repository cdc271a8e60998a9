/** Fetches the field names or values for the term that the user is typing. */

import { useState } from "react";
import { useIsSettled } from "../../ui/typing";
import { useFields } from "../fields/use_fields";
import { completeQuery, extractTerms, termAt } from "../model/completion";
import type { Spec } from "../model/spec";

const VALUES_MAX = 200;

/** At most one call runs, and only while the list is open. `draft` has the edited texts. */
export function useCompletions(searchId: string, draft: Spec) {
  const [caret, onCaret] = useState<number>();
  const term = caret === undefined ? undefined : termAt(draft.query, caret);
  const { field, typed = "" } = term ?? {};
  // The unfinished query cannot select the lines, but it may define fields.
  const request = {
    ...draft,
    query: extractTerms(draft.query).join(" "),
    // A term about spans shows them all, so their fields and values are offered too.
    failedSpansOnly: false,
    fields: field ? [field] : [],
    top: field ? VALUES_MAX : 0,
  };
  const isAsked = useIsSettled(JSON.stringify([!term, field])) && term !== undefined;
  const frequent = useFields(searchId, request, isAsked && field !== "level", request);

  const list = field && frequent.activity === "idle" ? frequent.list : undefined;
  const hasMore = Boolean(
    list?.provisional ||
      list?.fields.some((found) => found.countError || found.distinctValues > found.values.length),
  );
  const narrow = { ...request, valueContains: typed };
  const rare = useFields(searchId, narrow, useIsSettled(typed) && hasMore && typed !== "", narrow);

  return {
    onCaret,
    problem: (rare.failure ?? frequent.failure)?.message,
    complete: (text: string, at: number) => completeQuery(rare.list ?? frequent.list, text, at),
  };
}
