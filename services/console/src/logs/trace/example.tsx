/** Opens the trace of one of the hits. Without such a trace, the page just shows its lines. */

import { useQuery } from "@tanstack/react-query";
import { useEffect } from "react";
import { search } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { setParams } from "../../route";
import { escaped } from "../../text/escapes";
import { Notice } from "../../ui/states";
import { DURATION } from "../model/line";
import { narrowed } from "../model/query";
import type { Spec } from "../model/spec";
import { linesOf } from "../search/responses";
import { SLOWEST } from "./model";

// A hit may only mention the field, or have the id 0, which stands for no trace.
const CANDIDATES_MAX = 20n;

/** Narrows a query to its slowest hits. */
async function slowest(spec: Spec, query: string, signal: AbortSignal): Promise<string> {
  const count = { statistics: [`max(${DURATION})`] };
  for await (const { counts } of search({ ...spec, query, count }, { signal })) {
    const longestMs = counts[0]?.statistics[0]?.value;
    if (longestMs !== undefined) return narrowed(query, `${DURATION}>=${Math.floor(longestMs)}`);
  }
  return query;
}

async function findExample(spec: Spec, kind: string, signal: AbortSignal) {
  const traced = narrowed(spec.query, "trace_id=*");
  const query = kind === SLOWEST ? await slowest(spec, traced, signal) : traced;
  const request = { ...spec, query, newestFirst: true, interpret: true, limit: CANDIDATES_MAX };
  for await (const response of search(request, { signal })) {
    const line = linesOf(response).find(({ core }) => /[^0]/.test(core?.traceId ?? ""));
    if (line) return { trace: line.core?.traceId, at: String(line.timestampMs) };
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
        The search for an example trace failed. {escaped(failureOf(error).message)}
      </Notice>
    )
  );
}
