/** All lines of one trace or request, from every topic that the user may read. */

import { useQuery } from "@tanstack/react-query";
import { search } from "../../api/clients";
import { escaped, oneLine } from "../../text/escapes";
import { counted, duration } from "../../text/numbers";
import { dateTime, iso, period } from "../../text/times";
import { Dialog } from "../../ui/dialog";
import { Loaded, Notice } from "../../ui/states";
import type { Line } from "../model/line";
import { linesOf } from "../search/responses";
import { ShortList } from "./short_list";

// The search covers this much time on each side of the line.
const MARGIN_MS = 3_600_000;
const LINES_MAX = 1_000n;
const LANES_MAX = 12;

async function findTrace(query: string, timeMs: number, signal: AbortSignal) {
  const request = {
    topics: ["*"],
    query,
    since: iso(timeMs - MARGIN_MS),
    until: iso(timeMs + MARGIN_MS),
    limit: LINES_MAX,
    interpret: true,
  };
  const lines: Line[] = [];
  let [isCut, gaps] = [false, 0];
  let warnings: string[] = [];
  for await (const response of search(request, { signal })) {
    warnings = response.progress?.warnings ?? [];
    lines.push(...linesOf(response));
    [isCut, gaps] = [
      Boolean(response.progress?.limitReached),
      response.progress?.failures.length ?? 0,
    ];
  }
  return { lines, isCut, gaps, warnings };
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
  const query = useQuery({
    queryKey: ["trace", term, timeMs],
    queryFn: ({ signal }) => findTrace(term, timeMs, signal),
    refetchInterval: false,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  return (
    <Dialog title={term} size="full" onClose={onClose}>
      <p className="muted">
        The lines of all topics from {period(timeMs - MARGIN_MS, timeMs + MARGIN_MS)}, oldest first.
      </p>
      <Loaded query={query}>
        {({ lines, isCut, gaps, warnings }) => (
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
              <Notice tone="warning">These are only the first {counted(LINES_MAX, "line")}.</Notice>
            )}
            {lines.length ? (
              <Timeline lines={lines} />
            ) : (
              <Notice tone="info">No line has {escaped(term)}.</Notice>
            )}
            <div className="scrolling">
              <ShortList lines={lines} />
            </div>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

/** A lane for each service, with a mark for each of its lines. */
function Timeline({ lines }: { lines: Line[] }) {
  const startMs = lines[0]?.timestampMs ?? 0;
  const spanMs = (lines.at(-1)?.timestampMs ?? 0) - startMs;
  const percent = (line: Line | undefined) =>
    spanMs ? (((line?.timestampMs ?? 0) - startMs) / spanMs) * 100 : 0;
  const sources = [...new Set(lines.map((line) => line.source))];
  return (
    <figure className="timeline">
      <figcaption>
        <strong>
          {counted(lines.length, "line")} from {counted(sources.length, "service")} in{" "}
          {duration(spanMs)}
        </strong>
        , beginning {dateTime(startMs)}
      </figcaption>
      {sources.slice(0, LANES_MAX).map((source) => {
        const own = lines.filter((line) => line.source === source);
        const [from, to] = [percent(own[0]), percent(own.at(-1))];
        return (
          <div key={source} className="lane">
            <span>{oneLine(source, 40)}</span>
            <div aria-hidden>
              <span className="span" style={{ left: `${from}%`, width: `${to - from}%` }} />
              {own.map((line) => (
                <span
                  key={line.id}
                  className={`mark ${line.levelClass}`}
                  style={{ left: `${percent(line)}%` }}
                  title={oneLine(line.message, 200)}
                />
              ))}
            </div>
            <span className="muted">
              {duration((own.at(-1)?.timestampMs ?? 0) - (own[0]?.timestampMs ?? 0))}
            </span>
          </div>
        );
      })}
    </figure>
  );
}
