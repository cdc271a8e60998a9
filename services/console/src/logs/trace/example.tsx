/** Opens the trace of one of the hits. Without such a trace, the page just shows its lines. */

import { useQuery } from "@tanstack/react-query";
import { useEffect } from "react";
import { search } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { setParams } from "../../route";
import { escaped } from "../../text/escapes";
import { Notice } from "../../ui/states";
import { narrowed } from "../model/query";
import type { Spec } from "../model/spec";
import { linesOf } from "../search/responses";

// A hit may only mention the field, or have the id 0, which stands for no trace.
const CANDIDATES_MAX = 20n;

async function findExample(spec: Spec, condition: string, signal: AbortSignal) {
  const query = narrowed(spec.query, condition);
  const request = { ...spec, query, newestFirst: true, interpret: true, limit: CANDIDATES_MAX };
  for await (const response of search(request, { signal })) {
    const line = linesOf(response).find(({ core }) => /[^0]/.test(core?.traceId ?? ""));
    if (line) return { trace: line.core?.traceId, at: String(line.timestampMs) };
  }
  return { example: "" };
}

/** The example is the newest hit that also matches `condition`. */
export function ExampleSearch({ spec, condition }: { spec: Spec; condition: string }) {
  const { data, error } = useQuery({
    queryKey: ["example", spec, condition],
    queryFn: ({ signal }) => findExample(spec, condition, signal),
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
