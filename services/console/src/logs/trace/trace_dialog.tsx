/** The spans and lines of one trace or request, from every topic that the user may read. */

import type { GetTraceResponse } from "@millstream/v1/search_service_pb";
import type { TraceSummary } from "@millstream/v1/search_traces_pb";
import { useQuery } from "@tanstack/react-query";
import { Link } from "lucide-react";
import { getTrace } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { RemovalNote } from "../../policies/removal_note";
import { absolute, href } from "../../route";
import { escaped } from "../../text/escapes";
import { count, counted, fineDuration } from "../../text/numbers";
import { dateTime, iso, period } from "../../text/times";
import { Button } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { copy } from "../../ui/export";
import { Notice, withCode } from "../../ui/notices";
import { Loaded, UnreadPartitions, Warnings } from "../../ui/states";
import { ALL_SPANS } from "../model/spans";
import { ALL_TIME } from "../model/spec";
import { entriesOf, pastedTraceId } from "./model";
import { Waterfall } from "./waterfall";
import "../../styles/trace.css";

// A search of all stored lines can be slow, so a first search covers only this much time on each
// side of the line.
const MARGIN_MS = 3_600_000;

type TimeRange = { since?: string; until?: string };

async function readTrace(id: string, range: TimeRange, signal: AbortSignal) {
  const responses: GetTraceResponse[] = [];
  for await (const response of getTrace({ id, topics: ["*"], ...range }, { signal }))
    responses.push(response);
  const { summary, progress } = responses.at(-1) ?? {};
  return { entries: entriesOf(responses.flatMap(({ rows }) => rows)), summary, progress };
}

function useTrace(id: string, range: TimeRange, enabled: boolean) {
  return useQuery({
    queryKey: ["trace", id, range],
    queryFn: ({ signal }) => readTrace(id, range, signal),
    enabled,
    structuralSharing: false,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
}

interface Props {
  id: string;
  /** The time of one of its lines, or zero. */
  timeMs: number;
  /** True if the trace stands for the lines of the page. */
  isExample: boolean;
  onClose: () => void;
}

export function TraceDialog({ id, timeMs, isExample, onClose }: Props) {
  const [sinceMs, untilMs] = [timeMs - MARGIN_MS, timeMs + MARGIN_MS];
  const nearby = useTrace(id, { since: iso(sinceMs), until: iso(untilMs) }, timeMs > 0);
  const whole = useTrace(id, {}, !timeMs || nearby.isSuccess);
  const isPartial = !whole.data && Boolean(nearby.data?.entries.length);
  const shown = isPartial || nearby.isError ? nearby : whole;
  const stored = { q: shown.data?.summary?.query, since: ALL_TIME, ...ALL_SPANS };
  const noun = pastedTraceId(id) || shown.data?.summary?.spans ? "Trace" : "Request";
  return (
    <Dialog title={`${isExample ? "Example trace" : noun} ${id}`} size="full" onClose={onClose}>
      <div className="trace-bar">
        <p className="muted" role="status">
          {shown.data?.summary && shown.data.entries.length > 0 && (
            <Totals summary={shown.data.summary} />
          )}
          {shown.isPending && "Searching all topics…"}
          {whole.data && "Searched all topics over the whole retention."}
          {isPartial && `Searched all topics from ${period(sinceMs, untilMs)}.`}
          {isPartial && whole.isLoading && " Searching the whole retention for more…"}
        </p>
        {isExample && <Button onClick={onClose}>Show all matching lines</Button>}
        {stored.q && (
          <a className="button quiet" href={href("logs", "", stored)}>
            Open as a search
          </a>
        )}
        <Button
          kind="quiet"
          icon={Link}
          label="Copy a link to this trace"
          onClick={() => copy(absolute(href("logs", "", { trace: id })), "the link")}
        />
      </div>
      {isPartial && whole.error && (
        <Notice tone="warning">
          Older and newer rows may be missing, because the search of the whole retention failed.{" "}
          {withCode(failureOf(whole.error).message)}
        </Notice>
      )}
      <Loaded query={shown}>
        {({ entries, summary, progress }) => (
          <>
            <UnreadPartitions failures={progress?.failures ?? []} />
            <Warnings texts={progress?.warnings ?? []} />
            {summary?.notes[0] && <Notice tone="info">{withCode(summary.notes.join(" "))}</Notice>}
            <RemovalNote policies={progress?.removingPolicies ?? []} />
            {summary && entries.length ? (
              <Waterfall entries={entries} summary={summary} />
            ) : (
              <Notice tone="info">
                No span or line has the id <code>{escaped(id)}</code>.
              </Notice>
            )}
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

function Totals({ summary }: { summary: TraceSummary }) {
  const { spans, failedSpans, lines, services, standInTopics, durationNs, startNs } = summary;
  const parts = [
    spans && counted(spans, "span") + (failedSpans ? ` (${count(failedSpans)} failed)` : ""),
    lines && counted(lines, "line"),
  ];
  const topics = standInTopics.length;
  const sources = [
    services.length > topics && counted(services.length - topics, "service"),
    topics && counted(topics, "topic"),
  ].filter(Boolean);
  return (
    <>
      <strong>
        {parts.filter(Boolean).join(" and ")}
        {sources.length > 0 && ` from ${sources.join(" and ")}`}
        {durationNs > 0 && ` within ${fineDuration(Number(durationNs) / 1e6)}`}
      </strong>
      , beginning {dateTime(startNs / 1_000_000n)}.{" "}
    </>
  );
}
