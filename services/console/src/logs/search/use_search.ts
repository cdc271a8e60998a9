/** Runs the search of the page, and starts it again when its description changes. */

import { useEffect, useMemo, useRef, useState } from "react";
import { search } from "../../api/clients";
import { iso } from "../../text/times";
import { usePacedStore } from "../../ui/pace";
import { useIsVisible } from "../../ui/screen";
import { findsOnlyErrors, type ShownSpans } from "../model/spans";
import { brokerNowMs, type Spec } from "../model/spec";
import { Counter, type CounterState } from "./counter";
import { Feed, type FeedState } from "./feed";
import { findOldest } from "./reading";

const urgentOfFeed = (hits: FeedState) => [hits.activity, hits.lines, !hits.progress, hits.failure];
const urgentOfCounter = (counts: CounterState) => [
  counts.activity,
  counts.picture,
  !counts.provisional,
  counts.failure,
];

export function useSearch(spec: Spec, wantsLive: boolean, oldestFirst: boolean) {
  // Without TLS, a browser opens only six connections to a broker for all of its tabs together.
  const isLive = useIsVisible() && wantsLive;
  const [repeats, setRepeats] = useState(0);
  // A pause keeps the lines, but going live starts at the present.
  const [starts, setStarts] = useState({ isLive, count: 0 });
  if (starts.isLive !== isLive) setStarts({ isLive, count: starts.count + Number(isLive) });
  const id = JSON.stringify([spec, oldestFirst, repeats, starts.count]);

  // biome-ignore lint/correctness/useExhaustiveDependencies: the id includes the spec.
  const { feed, counter, startMs } = useMemo(() => {
    const feed = new Feed(search, spec, !oldestFirst);
    return { feed, counter: new Counter(search, findOldest, spec, feed), startMs: Date.now() };
  }, [id]);

  const startsLive = useRef(isLive);
  startsLive.current = isLive;
  useEffect(() => {
    void feed.start(startsLive.current);
    return () => {
      feed.stop();
      counter.stop();
    };
  }, [feed, counter]);
  useEffect(() => (isLive ? () => feed.stop() : undefined), [feed, isLive]);

  const hits = usePacedStore(feed.state, urgentOfFeed);
  const repeat = () => setRepeats(repeats + 1);
  const period = counter.period(hits.progress);

  // The broker reports the topics with spans only while it hides some, so the page remembers them.
  const topics = spec.topics.join();
  const [topicsWithSpans, setTopicsWithSpans] = useState<string>();
  const hasSpans = () =>
    hits.progress?.hidesSpans || hits.lines.some((line) => line.spanMs !== undefined);
  if (topicsWithSpans !== topics && hasSpans()) setTopicsWithSpans(topics);

  function shownSpans(): ShownSpans {
    if (topicsWithSpans !== topics || findsOnlyErrors(spec.query)) return undefined;
    if (!spec.failedSpansOnly) return "all";
    return !hits.progress || hits.progress.hidesSpans ? "failed" : undefined;
  }

  /** Returns the search with a fixed time range, so that later scans describe the same lines. The
   * end stays open if there may be hits after it, as in a tail. If future lines were skipped, it
   * moves with the present instead. */
  function pinned(): Spec {
    const since = period.fromMs === undefined ? "" : iso(period.fromMs);
    if (spec.until) return { ...spec, since, until: iso(period.toMs) };
    if (hits.skipped)
      return { ...spec, since, until: iso(hits.skipped.fromMs + Date.now() - startMs) };
    const nowMs = brokerNowMs(spec, hits.progress);
    if (nowMs === undefined || isLive || (oldestFirst && hits.hasMore)) return { ...spec, since };
    const endMs = hits.lines.reduce((ms, line) => Math.max(ms, line.timestampMs + 1), nowMs);
    return { ...spec, since, until: iso(endMs) };
  }

  return {
    id,
    pinned,
    spans: shownSpans(),
    hits,
    counts: usePacedStore(counter.state, urgentOfCounter),
    period,
    // A tail that has failed must start again.
    loadMore: isLive && hits.activity === "stopped" ? repeat : () => void feed.loadMore(),
    repeat,
    stop() {
      feed.stop();
      counter.stop();
    },
  };
}

export type RunningSearch = ReturnType<typeof useSearch>;
