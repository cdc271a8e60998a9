/**
 * The records of one partition in the order of their offsets, from an offset in one direction.
 *
 * A search sorts by time, so this reads whole ranges of offsets, and sorts each. Compaction or a
 * filter can leave a range almost empty, so the ranges grow until they hold enough hits. A range
 * with too many hits is read again in smaller parts.
 */

import { create } from "@bufbuild/protobuf";
import { SearchFailureSchema } from "@millstream/v1/search_service_pb";
import { failureOf } from "../../api/failure";
import type { Line, RecordAddress } from "../../logs/model/line";
import { type FeedState, FIRST_STATE } from "../../logs/search/feed";
import type { readBounds } from "../../logs/search/reading";
import { unreadableSummary } from "../../logs/search/remarks";
import { linesOf, responses, type Search } from "../../logs/search/responses";
import { Store } from "../../store";
import { PAGE_RECORDS } from "./selection";

const FIRST_SPAN = BigInt(PAGE_RECORDS + 1);
const GROWTH = 4n;
const HITS_MAX = 500n;

export class OffsetFeed {
  readonly state = new Store<FeedState>(FIRST_STATE);
  #running?: AbortController;
  #bounds?: Awaited<ReturnType<typeof readBounds>>;
  /** The border between the offsets that have been read and the others. */
  #border: bigint;
  #span = FIRST_SPAN;

  /** A feed that goes backward begins before the offset of `place`. */
  constructor(
    readonly calls: { search: Search; readBounds: typeof readBounds },
    readonly place: RecordAddress,
    readonly query: string,
    readonly isBackward: boolean,
  ) {
    this.#border = place.offset;
  }

  start(): Promise<void> {
    return this.loadMore();
  }

  /** Reads the next range. */
  async loadMore(): Promise<void> {
    if (this.#running || !this.state.get().hasMore) return;
    this.#running = new AbortController();
    const { signal } = this.#running;
    this.#update({ activity: "searching", failure: undefined });
    let changes: Partial<FeedState>;
    try {
      changes = { ...(await this.#readRange(signal)), activity: "idle", failure: undefined };
    } catch (error) {
      changes = { activity: "stopped", failure: failureOf(error) };
    }
    if (signal.aborted) return;
    this.#running = undefined;
    this.#update(changes);
  }

  stop(): void {
    if (!this.#running) return;
    this.#running.abort();
    this.#running = undefined;
    this.#update({ activity: "stopped", failure: undefined });
  }

  async #readRange(signal: AbortSignal): Promise<Partial<FeedState>> {
    const { topic, partition } = this.place;
    this.#bounds ??= await this.calls.readBounds(topic, partition, signal, true);
    const [first, end, message] = this.#bounds;
    const within = (offset: bigint) => (offset < first ? first : offset > end ? end : offset);
    const near = within(this.#border);
    const far = within(this.isBackward ? near - this.#span : near + this.#span);
    const isCutOff = message && (this.isBackward ? this.#border > end : far === end);
    const hidden = isCutOff ? [create(SearchFailureSchema, { topic, partition, message })] : [];
    if (near === far) return { hasMore: false, gaps: [...this.state.get().gaps, ...hidden] };
    const [startOffset, endOffset] = this.isBackward ? [far, near] : [near, far];
    const request = {
      topics: [topic],
      query: this.query,
      offsets: { partition, startOffset, endOffset },
      limit: HITS_MAX,
      highlight: true,
      interpret: true,
    };
    const found: Line[] = [];
    let progress: FeedState["progress"];
    const waiting = (failure: FeedState["failure"]) => this.#update({ failure });
    for await (const response of responses(this.calls.search, request, signal, waiting)) {
      found.push(...linesOf(response));
      progress = response.progress;
    }
    signal.throwIfAborted();
    if (progress?.limitReached) {
      this.#span = (endOffset - startOffset) / GROWTH;
      return {};
    }
    this.#border = far;
    if (found.length < PAGE_RECORDS) this.#span *= GROWTH;
    found.sort((a, b) => Number(this.isBackward ? b.offset - a.offset : a.offset - b.offset));
    const { lines, gaps, progress: earlier } = this.state.get();
    const unreadable = earlier?.warnings.filter(unreadableSummary) ?? [];
    return {
      lines: [...lines, ...found],
      hasMore: far !== (this.isBackward ? first : end),
      gaps: [...gaps, ...hidden, ...(progress?.failures ?? [])],
      progress: progress && { ...progress, warnings: [...unreadable, ...progress.warnings] },
    };
  }

  #update(changes: Partial<FeedState>): void {
    this.state.set({ ...this.state.get(), ...changes });
  }
}
