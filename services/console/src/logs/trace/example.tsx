/** Opens the trace of one of the hits. Without such a trace, the page just shows its lines. */

import { useQuery } from "@tanstack/react-query";
import { useEffect } from "react";
import { search } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { setParams } from "../../route";
import { Notice, withCode } from "../../ui/notices";
import { DURATION } from "../model/line";
import { narrowed, quoted } from "../model/query";
import type { Spec } from "../model/spec";
import { linesOf } from "../search/responses";
import { SLOWEST } from "./model";

// A hit may have a placeholder in the field.
const CANDIDATES_MAX = 20n;
const ATTEMPTS_MAX = 3;

/** Narrows a query to its slowest hits. */
async function slowest(spec: Spec, query: string, signal: AbortSignal): Promise<string> {
  const count = { statistics: [`max(${DURATION})`] };
  for await (const { counts } of search({ ...spec, query, count }, { signal })) {
    const longestMs = counts[0]?.statistics[0]?.value;
    if (longestMs !== undefined) return narrowed(query, `${DURATION}>=${Math.floor(longestMs)}`);
  }
  return query;
}

/** If the candidates have only placeholders such as `N/A`, the next search excludes these. */
async function findExample(spec: Spec, kind: string, signal: AbortSignal) {
  let traced = narrowed(spec.query, "trace_id=*");
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const query = kind === SLOWEST ? await slowest(spec, traced, signal) : traced;
    const request = { ...spec, query, newestFirst: true, interpret: true, limit: CANDIDATES_MAX };
    const exclusions: string[] = [];
    for await (const response of search(request, { signal })) {
      for (const { traceId, timestampMs, core } of linesOf(response)) {
        if (traceId) return { trace: traceId, at: String(timestampMs) };
        if (core?.traceId) exclusions.push(`trace_id!=${quoted(core.traceId)}`);
      }
    }
    if (!exclusions.length) break;
    traced = narrowed(traced, ...exclusions);
  }
  return { example: "" };
}

/** The example is the slowest hit for the kind `SLOWEST`, and otherwise the newest. */
export function ExampleSearch({ spec, kind }: { spec: Spec; kind: string }) {
  const { data, error } = useQuery({
    queryKey: ["example", spec, kind],
    queryFn: ({ signal }) => findExample(spec, kind, signal),
    refetchInterval: false,
    gcTime: 0,
  });
  useEffect(() => data && setParams(data), [data]);
  return (
    error && (
      <Notice tone="warning">
        The search for an example trace failed. {withCode(failureOf(error).message)}
      </Notice>
    )
  );
}
