/** All lines of one trace or request, from every topic that the user may read. */

import { useQuery } from "@tanstack/react-query";
import { search } from "../../api/clients";
import { failureOf } from "../../api/failure";
import { escaped, oneLine } from "../../text/escapes";
import { counted, duration } from "../../text/numbers";
import { dateTime, iso, period } from "../../text/times";
import { Dialog } from "../../ui/dialog";
import { Loaded, Notice } from "../../ui/states";
import { DURATION, type Line } from "../model/line";
import { linesOf } from "../search/responses";
import { ShortList } from "./short_list";
import { extentOf, type Step, stepsOf } from "./steps";

// A search of all stored lines can be slow, so a first search covers only this much time on each
// side of the line.
const MARGIN_MS = 3_600_000;
const LINES_MAX = 1_000n;
const LANES_MAX = 12;
// The search tries all usual names of an id, and the lines need not have a duration.
const MISSING_FIELD = /^No [\w ]+ has (the field |@duration_ms)/;

type TimeRange = { since?: string; until?: string };

async function findTrace(query: string, range: TimeRange, fields: string[], signal: AbortSignal) {
  const request = { topics: ["*"], query, ...range, fields, limit: LINES_MAX, interpret: true };
  const lines: Line[] = [];
  let [isCut, gaps] = [false, 0];
  let warnings: string[] = [];
  for await (const response of search(request, { signal })) {
    warnings = response.progress?.warnings.filter((text) => !MISSING_FIELD.test(text)) ?? [];
    lines.push(...linesOf(response));
    [isCut, gaps] = [
      Boolean(response.progress?.limitReached),
      response.progress?.failures.length ?? 0,
    ];
  }
  return { steps: stepsOf(lines), isCut, gaps, warnings };
}

function useTrace(term: string, range: TimeRange, enabled: boolean) {
  return useQuery({
    queryKey: ["trace", term, range],
    queryFn: ({ signal }) =>
      findTrace(term, range, [DURATION], signal).catch((error) => {
        // Durations are unavailable until an upgrade from version 0.5.0 is complete.
        if (failureOf(error).reason !== "UNSUPPORTED") throw error;
        return findTrace(term, range, [], signal);
      }),
    enabled,
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
}

export function TraceDialog({
  term,
  timeMs,
  onClose,
}: {
  term: string;
  timeMs: number;
  onClose: () => void;
}) {
  const [sinceMs, untilMs] = [timeMs - MARGIN_MS, timeMs + MARGIN_MS];
  const nearby = useTrace(term, { since: iso(sinceMs), until: iso(untilMs) }, true);
  const whole = useTrace(term, {}, nearby.isSuccess);
  const [title = term] = term.split(" OR ");
  return (
    <Dialog title={title} size="full" onClose={onClose}>
      <p className="muted" role="status">
        {whole.data
          ? "The lines of all topics from the whole retention, oldest first."
          : `The lines of all topics from ${period(sinceMs, untilMs)}, oldest first.`}
        {whole.isLoading && " Searching the whole retention for more…"}
      </p>
      {whole.error && (
        <Notice tone="warning">
          Older and newer lines may be missing, because the search of the whole retention failed:{" "}
          {escaped(whole.error.message)}
        </Notice>
      )}
      <Loaded query={whole.data ? whole : nearby}>
        {({ steps, isCut, gaps, warnings }) => (
          <>
            {gaps > 0 && (
              <Notice tone="warning">
                Lines may be missing, because {counted(gaps, "partition")} could not be searched.
              </Notice>
            )}
            {warnings.map((text) => (
              <Notice key={text} tone="warning">
                {escaped(text)}
              </Notice>
            ))}
            {isCut && (
              <Notice tone="warning">
                These are only the first {counted(LINES_MAX, "line")}. To see all of them, search
                for <code>{escaped(term)}</code>.
              </Notice>
            )}
            {steps.length ? (
              <Timeline steps={steps} />
            ) : (
              <Notice tone="info">No line has {escaped(title)}.</Notice>
            )}
            <div className="scrolling">
              <ShortList lines={steps.map(({ line }) => line)} />
            </div>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

/** A lane for each service, with a mark for each of its lines. */
function Timeline({ steps }: { steps: Step[] }) {
  const { startMs, lengthMs } = extentOf(steps);
  const percent = (ms: number) => `${lengthMs ? (ms / lengthMs) * 100 : 0}%`;
  const byStart = steps.toSorted((a, b) => a.startMs - b.startMs);
  const sources = [...new Set(byStart.map(({ line }) => line.source))];
  // The times of lines alone do not say how long the request took.
  const relation = steps.some((step) => step.hasDuration) ? "in" : "logged within";
  return (
    <figure className="timeline">
      <figcaption>
        <strong>
          {counted(steps.length, "line")} from {counted(sources.length, "service")}
          {lengthMs > 0 && ` ${relation} ${duration(lengthMs)}`}
        </strong>
        , beginning {dateTime(startMs)}
      </figcaption>
      {sources.slice(0, LANES_MAX).map((source) => {
        const own = steps.filter(({ line }) => line.source === source);
        const lane = extentOf(own);
        return (
          <div key={source} className="lane">
            <span>{oneLine(source, 40)}</span>
            <div aria-hidden>
              <span
                className="span"
                style={{ left: percent(lane.startMs - startMs), width: percent(lane.lengthMs) }}
              />
              {own.map(({ line, endMs }) => (
                <span
                  key={line.id}
                  className={`mark ${line.levelClass}`}
                  style={{ left: percent(endMs - startMs) }}
                  title={oneLine(line.message, 200)}
                />
              ))}
            </div>
            <span className="muted">{lane.lengthMs > 0 && duration(lane.lengthMs)}</span>
          </div>
        );
      })}
    </figure>
  );
}
