/** Says what was searched, how far the search has come, and what it could not search. */

import { Square } from "lucide-react";
import { useEffect, useState } from "react";
import { sentence } from "../../api/failure";
import { RemovalNote } from "../../policies/removal_note";
import { hrefWith } from "../../route";
import { escaped } from "../../text/escapes";
import { bytes, count, counted, listed } from "../../text/numbers";
import { dateTime, period as periodText, zonedDateTime, zones } from "../../text/times";
import { Button } from "../../ui/button";
import { Notice, PageNotice, PageNotices } from "../../ui/notices";
import { routineWarning } from "../model/hidden_topics";
import { LOG_TOPICS } from "../model/query";
import { periodParams, type Spec } from "../model/spec";
import type { View } from "../model/view";
import { FUTURE_LINES_MAX } from "../search/future";
import { adviceOf, warningsOf } from "../search/remarks";
import type { RunningScan } from "../search/scan";
import type { RunningSearch } from "../search/use_search";
import { isWithoutTopics } from "./no_hits";
import { partitionNames, ScanProgress } from "./scan_states";

const SLOW_START_MS = 2_000;
const SCOPE_NAMES = new Map([
  ["*", "all topics"],
  [LOG_TOPICS, "the log topics"],
]);

interface Props {
  spec: Spec;
  view: View;
  /** The scans of the current tab and of the sidebar. */
  scans: readonly RunningScan[];
  isLive: boolean;
  search: RunningSearch;
}

function statement({ spec, view, isLive, search: { hits, counts, period } }: Props): string {
  const { progress, lines, hasMore, activity } = hits;
  const topics = SCOPE_NAMES.get(spec.topics.join()) ?? listed(spec.topics, 3);
  if (isLive && activity === "live") {
    return `Following ${topics}. New lines appear at the top, with times in ${zones(lines.map((line) => line.timestampMs))}.`;
  }
  if (!progress) return activity === "searching" ? `Searching ${topics}…` : "";
  const missing = new Set(hits.gaps.map((gap) => `${gap.topic}:${gap.partition}`)).size;
  const complete = missing ? `${count(Math.max(0, progress.partitionsTotal - missing))} of ` : "";
  const where = `${complete}${counted(progress.partitionsTotal, "partition")} of ${topics}`;
  const range =
    period.fromMs === undefined
      ? `from the oldest record to ${zonedDateTime(period.toMs)}`
      : `from ${periodText(period.fromMs, period.toMs)}`;
  const scanned = bytes(Math.max(hits.bytesSearched, Number(counts.progress?.bytesSearched ?? 0)));
  const reached =
    progress.reachedMs === undefined ? "" : ` It had reached ${dateTime(progress.reachedMs)}.`;
  if (activity === "searching") return `Searching ${where} ${range}: ${scanned} so far…`;
  if (activity === "stopped")
    return `The search of ${where} was stopped after ${scanned}.${reached}`;
  if (counts.activity === "counting")
    return `Counting the hits in ${where} ${range}: ${scanned} so far…`;
  const end = view.oldestFirst ? "oldest" : "newest";
  const shown =
    hasMore && view.tab === "lines" ? ` The ${end} ${count(lines.length)} hits are loaded.` : "";
  return `Searched ${where} ${range} (${scanned}).${shown}`;
}

export function Summary(props: Props) {
  const { isLive, search, scans } = props;
  const { hits, counts } = search;
  const running = [hits, ...scans, counts].find(({ activity }) =>
    ["searching", "running", "counting"].includes(activity),
  );

  function stop() {
    // Without hits, the scans wait until the search is continued.
    for (const scan of hits.lines.length ? scans : []) scan.stop();
    search.stop();
  }

  return (
    <footer className="summary">
      <p>
        {hits.activity === "live" && <span className="dot ok pulse" aria-hidden />}
        {escaped(statement(props))}
      </p>
      {running && !isLive && (
        <Button icon={Square} onClick={stop}>
          Stop
        </Button>
      )}
      {running && <ScanProgress progress={running.progress} />}
    </footer>
  );
}

function SlowStart() {
  const [isLate, setIsLate] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setIsLate(true), SLOW_START_MS);
    return () => clearTimeout(timer);
  }, []);
  return (
    isLate && (
      <Notice tone="info">
        The search has not begun yet. If a partition has no leader, the broker waits up to ten
        seconds for it, and then searches the others.
      </Notice>
    )
  );
}

export function Problems({ spec, search }: Pick<Props, "spec" | "search">) {
  const { hits, counts } = search;
  const source = hits.failure ? hits : counts;
  const gaps = hits.gaps.length ? hits.gaps : counts.gaps;
  const isEmpty = !hits.lines.length && hits.activity !== "searching";
  const queryHints = (isEmpty ? hits.progress?.hints : hits.progress?.negatedHints) ?? [];
  const warnings = warningsOf(search);
  const advice = adviceOf(search);
  const shownElsewhere = [...(hits.progress?.notes ?? []), ...(hits.progress?.warnings ?? [])];
  const note = routineWarning(spec.topics, warnings);
  const hints = [
    ...new Set([...warnings, ...queryHints.filter((hint) => !shownElsewhere.includes(hint))]),
  ].filter((one) => one !== note);
  const message = (source.failure?.message ?? "").replace(/^query: column/, "Column");
  return (
    <>
      {source.failure && source.activity === "stopped" && !isWithoutTopics(source.failure) && (
        <PageNotice tone="bad" text={message} />
      )}
      {source.failure && source.activity !== "stopped" && (
        <PageNotice tone="warning" text={`${message} The search will continue where it stopped.`} />
      )}
      {hits.activity === "searching" && !hits.progress && !hits.failure && (
        <SlowStart key={search.id} />
      )}
      {gaps[0] && (
        <PageNotice
          tone="warning"
          lead={`Lines may be missing from ${partitionNames(gaps)}.`}
          text={sentence(gaps[0].message)}
        />
      )}
      {hits.skipped && (
        <Notice tone="warning">
          Some lines are dated in the future, so check their sender's clock and time zone. Only{" "}
          {FUTURE_LINES_MAX} of them are listed, and the counts leave them all out.{" "}
          <a href={hrefWith(periodParams(hits.skipped.fromMs, hits.skipped.toMs))}>
            Show all future lines
          </a>
        </Notice>
      )}
      {hints.map((hint) => (
        <PageNotice
          key={hint}
          tone={warnings.includes(hint) ? "warning" : "info"}
          text={sentence(hint)}
        />
      ))}
      <PageNotices tone="info" texts={advice} />
      {note && <PageNotices tone="note" texts={[note]} />}
      <RemovalNote policies={hits.progress?.removingPolicies ?? []} />
    </>
  );
}
