/** Counts the hits of a feed for its histogram. */

import type { SearchCount, SearchFailure, SearchProgress } from "@millstream/v1/search_service_pb";
import { type Failure, failureOf } from "../../api/failure";
import { Store } from "../../store";
import { Buckets, type Picture } from "../model/buckets";
import { classOf } from "../model/levels";
import type { Line } from "../model/line";
import { brokerNowMs, type Period, type Spec } from "../model/spec";
import type { Feed, FeedState } from "./feed";
import { inBuckets } from "./local_counts";
import { responses, type Search } from "./responses";

export interface CounterState {
  activity: "waiting" | "counting" | "idle" | "stopped";
  picture?: Picture;
  /** The hits that a long count has found so far. */
  provisional?: Picture;
  progress?: SearchProgress;
  /** The partitions whose hits may be missing. */
  gaps: readonly SearchFailure[];
  failure?: Failure;
}

/** Returns the timestamp of the oldest record in these topics, if it can be found. */
export type FindOldest = (topics: string[], signal: AbortSignal) => Promise<number | undefined>;

const EMPTY_PERIOD_MS = 3_600_000;

/**
 * Counting begins after the feed's first page, so that it does not delay the lines. If that page
 * holds all hits, no second scan is needed.
 */
export class Counter {
  readonly state = new Store<CounterState>({ activity: "waiting", gaps: [] });
  readonly #call: Search;
  readonly #findOldest: FindOldest;
  readonly #spec: Spec;
  readonly #running = new AbortController();
  #buckets?: Buckets;
  /** New lines that arrived before the start of the histogram was known. */
  readonly #early: (readonly Line[])[] = [];
  /** The time at which the search began, on the clock of the browser. */
  readonly #startMs = Date.now();
  #clockOffsetMs = 0;
  /** New lines before this time are already in the broker's count. */
  #countedUntilMs = -Infinity;

  constructor(call: Search, findOldest: FindOldest, spec: Spec, feed: Feed) {
    this.#call = call;
    this.#findOldest = findOldest;
    this.#spec = spec;
    const unsubscribe = feed.state.subscribe(() => {
      const page = feed.state.get();
      if (page.activity !== "idle" && page.activity !== "live") return;
      unsubscribe();
      void this.#count(page);
    });
    feed.onLive = (lines) => this.#addLive(lines);
  }

  stop(): void {
    if (this.state.get().activity !== "counting") return;
    this.#running.abort();
    this.#update({ activity: "stopped", failure: undefined });
  }

  /** The start and the end of the searched time, as far as they are known. */
  period(progress: SearchProgress | undefined): Period {
    const fromMs = progress?.sinceMs === undefined ? undefined : Number(progress.sinceMs);
    const startMs = brokerNowMs(this.#spec, progress) ?? this.#startMs;
    return { fromMs, toMs: Number(progress?.untilMs ?? startMs) };
  }

  async #count({ lines, hasMore, progress, activity, skipped }: FeedState): Promise<void> {
    const { fromMs, toMs } = this.period(progress);
    this.#clockOffsetMs = toMs - this.#startMs;
    const ends = [lines[0], lines.at(-1)];
    const oldestLoadedMs = Math.min(
      ...ends.map((line) => line?.timestampMs ?? toMs - EMPTY_PERIOD_MS),
    );
    if (!hasMore && !skipped) {
      this.#buckets = new Buckets(fromMs ?? Math.min(oldestLoadedMs, toMs - 1), toMs);
      for (const line of lines) this.#buckets.add(line.timestampMs, line.levelClass, 1);
      this.#update({ activity: "idle", picture: this.#buckets.picture() });
      return;
    }
    this.#update({ activity: "counting" });
    const { signal } = this.#running;
    try {
      const oldestMs =
        fromMs ?? (await this.#findOldest(this.#spec.topics, signal)) ?? oldestLoadedMs;
      const firstMs = Math.min(oldestMs, oldestLoadedMs, toMs - 1);
      const buckets = new Buckets(firstMs, toMs);
      this.#buckets = buckets;
      this.#countedUntilMs = toMs;
      for (const early of this.#early.splice(0)) this.#addLive(early);
      const endMs = activity === "live" ? toMs : skipped?.fromMs;
      const request = {
        ...this.#spec,
        since: fromMs === undefined ? "" : new Date(fromMs).toISOString(),
        until: endMs === undefined ? this.#spec.until : new Date(endMs).toISOString(),
        provisional: true,
        skipDiagnosis: true,
        count: { fields: ["level"] },
      };
      let counts: SearchCount[] = [];
      const restart = (failure: Failure) => {
        counts = [];
        this.#update({ failure });
      };
      for await (const { progress, ...response } of responses(
        inBuckets(this.#call, buckets.axis),
        request,
        signal,
        restart,
      )) {
        counts.push(...response.counts);
        if (response.provisionalCounts.length) {
          const provisional = pictureWith(new Buckets(firstMs, toMs), response.provisionalCounts);
          this.#update({ provisional });
        }
        this.#update({ progress, gaps: progress?.failures ?? [], failure: undefined });
      }
      if (signal.aborted) return;
      this.#update({ activity: "idle", picture: pictureWith(buckets, counts) });
    } catch (error) {
      if (!signal.aborted) this.#update({ activity: "stopped", failure: failureOf(error) });
    }
  }

  #addLive(lines: readonly Line[]): void {
    const buckets = this.#buckets;
    if (!buckets) {
      if (this.state.get().activity === "counting") this.#early.push(lines);
      return;
    }
    buckets.slideTo(Date.now() + this.#clockOffsetMs);
    for (const line of lines) {
      if (line.timestampMs >= this.#countedUntilMs)
        buckets.add(line.timestampMs, line.levelClass, 1);
    }
    if (this.state.get().picture) this.#update({ picture: buckets.picture() });
  }

  #update(changes: Partial<CounterState>): void {
    this.state.set({ ...this.state.get(), ...changes });
  }
}

function pictureWith(buckets: Buckets, counts: readonly SearchCount[]): Picture {
  for (const { values, bucketStartMs, count } of counts) {
    buckets.add(Number(bucketStartMs), classOf(values[0] ?? ""), Number(count));
  }
  return buckets.picture();
}
