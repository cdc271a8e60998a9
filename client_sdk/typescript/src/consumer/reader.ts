/** Reads one partition ahead, and knows how far the application has come in it. */

import type { Cluster } from "../client/cluster.js";
import { asError, MillstreamError } from "../client/error.js";
import { RESTORED } from "../client/history.js";
import { isTransient, retry } from "../client/retry.js";
import { Condition, pause, throwIfAborted } from "../client/waiting.js";
import type { SubscribedGap, SubscribedRecord } from "../gen/millstream/v1/broker_service_pb.js";
import { DENIAL_PAUSE_MS, type Denials, isDenial } from "./denials.js";
import type { GroupOffsets, Position } from "./offsets.js";
import type { ConsumerSettings } from "./options.js";
import { ConsumerRecord, nameOf, type PartitionId, type SeekTarget, sameTopic } from "./record.js";
import { RecordBuffer } from "./record_buffer.js";

// A lasting failure is thrown again and again; other partitions get their turn in between.
const FAILURE_PAUSE_MS = 1_000;
// These are part of every topic's start, or are told by the watch of the topic.
const EXPECTED = new Set(["UNKNOWN_TOPIC", "OFFSET_NOT_AVAILABLE"]);

/** In which topic, and after how many restores of the cluster, a partition last had a position. */
export interface Visit {
  readonly id: PartitionId;
  readonly restores: number;
}

/** Where a delivered record came from, which decides whether it may still be committed. */
export interface Origin {
  readonly reader: Reader;
  /** The reader's `moves` at the delivery. */
  readonly moves: number;
  /** The position after the record. */
  readonly next: Position;
}

export interface ReaderOwner {
  readonly settings: ConsumerSettings;
  readonly cluster: Cluster;
  /** Undefined without a group. */
  readonly groupOffsets: GroupOffsets | undefined;
  /** Notified of records, positions and failures. */
  readonly changed: Condition;
  /** How many bytes each partition may read ahead. */
  readonly shareBytes: number;
  /** Notified when a topic seems to be gone. */
  readonly doubted: Condition;
  readonly denials: Denials;
  /** By the name of the partition. Outlives readers. */
  readonly visits: Map<string, Visit>;
  /** Undefined unless the program may commit named records. */
  readonly origins: WeakMap<ConsumerRecord, Origin> | undefined;
  /** Commits the positions of the readers with `mustCommitStart`. */
  commitStarts(): Promise<void> | undefined;
}

function positionAfter({ offset, leaderEpoch }: SubscribedRecord): Position {
  return { offset: offset + 1n, leaderEpoch };
}

export class Reader {
  /** After the last record that the application got. */
  delivered: Position | undefined;
  /** After the last record that it is done with. */
  processed: Position | undefined;
  committed: bigint | undefined;
  /** How often the application has sought. */
  seeks = 0;
  /** How often it had sought when it reached the committed offset. */
  committedSeeks = 0;
  /** How often the position was set, by a seek or otherwise. */
  moves = 0;
  /** True from a group's start at the log end until that position is committed. */
  mustCommitStart = false;
  /** To be thrown by the next poll. */
  failure: MillstreamError | undefined;
  /** The last denial since the last seek. A seek that waits for its offset throws it. */
  denial: MillstreamError | undefined;
  stopped = false;
  readonly #taken = new Condition();
  #buffer = new RecordBuffer();
  // What follows the buffer. Undefined: what the group or the reset policy says.
  #next: SeekTarget | undefined;
  // Of the record before that. With it the broker notices a log that was cut and has grown again.
  #lastEpoch: number | undefined;
  #needsCommitted = true;
  // The offsets from the first delivered record that is not committed to after the last one.
  #uncommitted: { start: bigint; end: bigint } | undefined;
  #leader: number | undefined;
  // Whoever comes back from an await checks this before changing anything: a seek may have come.
  #run = new AbortController();

  constructor(
    private readonly owner: ReaderOwner,
    readonly id: PartitionId,
    start: SeekTarget | undefined,
  ) {
    this.startAt(start);
  }

  /** The number of delivered records that are not committed. Gaps between them count too. */
  get uncommitted(): number {
    return this.#uncommitted ? Number(this.#uncommitted.end - this.#uncommitted.start) : 0;
  }

  noteCommitted(offset: bigint, seeks: number): void {
    this.committed = offset;
    this.committedSeeks = seeks;
    this.mustCommitStart = false;
    const range = this.#uncommitted;
    if (range && offset >= range.end) this.#uncommitted = undefined;
    else if (range && offset > range.start) range.start = offset;
  }

  /** Moves at the application's request, so the next commit may lower the group's offset. */
  seek(target: SeekTarget): void {
    this.seeks++;
    // That commit replaces the offset, and a look-up could return the old one after it.
    this.#needsCommitted = false;
    this.startAt(target);
  }

  startAt(target: SeekTarget | undefined): void {
    this.#buffer = new RecordBuffer();
    this.failure = undefined;
    this.denial = undefined;
    this.#moveTo(target);
    this.#restart();
  }

  /** A deposed leader that is cut off from the cluster does not end its streams. */
  followLeader(): void {
    const leader = this.owner.cluster.leader(this.id.topic, this.id.partition);
    if (this.#leader !== undefined && leader !== this.#leader) this.#restart();
  }

  take(max: number): ConsumerRecord[] {
    const messages = this.#buffer.take(max);
    const [first] = messages;
    const last = messages.at(-1);
    if (!first || !last) return [];
    // What follows an empty buffer may be the end of a gap.
    const end =
      !this.#buffer.bytes && typeof this.#next === "bigint"
        ? { offset: this.#next, leaderEpoch: this.#lastEpoch }
        : positionAfter(last);
    this.delivered = end;
    const { start = first.offset } = this.#uncommitted ?? {};
    this.#uncommitted = { start, end: last.offset + 1n };
    if (this.#buffer.bytes < this.owner.shareBytes) this.#taken.notify();
    return messages.map((message) => {
      const record = new ConsumerRecord(this.id.topic, message);
      this.owner.origins?.set(record, {
        reader: this,
        moves: this.moves,
        next: message === last ? end : positionAfter(message),
      });
      return record;
    });
  }

  stop(): void {
    this.stopped = true;
    this.#run.abort();
    this.#buffer = new RecordBuffer();
  }

  #moveTo(target: SeekTarget | undefined, leaderEpoch?: number): void {
    this.moves++;
    this.mustCommitStart = false;
    // After a move back, the records from the target on count as not delivered.
    const range = this.#uncommitted;
    if (range && typeof target === "bigint" && target < range.end) {
      this.#uncommitted = target > range.start ? { ...range, end: target } : undefined;
    }
    this.#lastEpoch = leaderEpoch;
    this.#next = target;
    this.delivered = typeof target === "bigint" ? { offset: target, leaderEpoch } : undefined;
    this.processed = this.delivered;
    const { visits, cluster, changed } = this.owner;
    if (this.delivered)
      visits.set(nameOf(this.id), { id: this.id, restores: cluster.history.restores });
    changed.notify();
  }

  /** Moves past offsets without records, so that a commit can reach the end of a compacted log. */
  #skip({ nextOffset, leaderEpoch }: SubscribedGap): void {
    this.#next = nextOffset;
    this.#lastEpoch = leaderEpoch;
    if (this.#buffer.bytes) return;
    const idle = this.processed === this.delivered;
    this.delivered = { offset: nextOffset, leaderEpoch };
    if (idle) this.processed = this.delivered;
  }

  /** After a restore, starting at the end would skip the records that were written since. */
  #startWithoutOffset(): SeekTarget {
    const { settings, visits, cluster } = this.owner;
    const policy = settings.autoOffsetReset;
    const last = visits.get(nameOf(this.id));
    if (policy !== "earliest" && last && last.restores < cluster.history.restores) {
      if (policy === "latest" && !sameTopic(last.id, this.id)) return "earliest";
      const message = `${RESTORED}, so the position is no longer valid; seek to continue`;
      throw new MillstreamError("OFFSET_OUT_OF_RANGE", message);
    }
    if (policy !== "none") return policy;
    throw new MillstreamError(
      "NO_COMMITTED_OFFSET",
      'there is no committed offset, and autoOffsetReset is "none"',
    );
  }

  #restart(): void {
    this.#run.abort();
    this.#run = new AbortController();
    this.#leader = undefined;
    void this.#keepReading(this.#run.signal);
  }

  async #keepReading(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        await retry(
          signal,
          () => this.#read(signal),
          (error) => this.#recover(error),
        );
      } catch (caught) {
        if (signal.aborted) return;
        const error = asError(caught);
        if (isDenial(error)) {
          this.denial = error;
          this.owner.denials.report(error);
          this.owner.changed.notify();
          await pause(DENIAL_PAUSE_MS, signal);
          continue;
        }
        this.failure = new MillstreamError(
          error.reason,
          `${nameOf(this.id)}: ${error.message}`,
          error,
        );
        this.owner.changed.notify();
        await pause(FAILURE_PAUSE_MS, signal);
      }
    }
  }

  #recover(error: MillstreamError): void {
    const { cluster, doubted } = this.owner;
    if (error.reason === "UNKNOWN_TOPIC") doubted.notify();
    if (!EXPECTED.has(error.reason)) cluster.warnings.retrying("read records", error);
    cluster.refresh(this.id.topic);
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { cluster, settings, changed } = this.owner;
    const offset = await this.#locate(signal);
    try {
      await this.#subscribe(offset, signal);
    } catch (caught) {
      const error = asError(caught);
      if (isTransient(error) || isDenial(error)) throw error;
      // The records before the failure come first, and a reset must not commit past them.
      await changed.until(() => !this.#buffer.bytes && this.processed === this.delivered, signal);
      const policy = settings.autoOffsetReset;
      // By id: the failure may be that of another topic with this name.
      const start = await cluster.offsets.find(this.id, "earliest", signal);
      if (error.reason !== "OFFSET_OUT_OF_RANGE" || policy === "none") throw error;
      const position = this.delivered?.offset ?? offset;
      const deleted = position < start;
      const reset =
        deleted || policy === "earliest"
          ? start
          : await cluster.offsets.find(this.id, "latest", signal);
      throwIfAborted(signal);
      cluster.warnings.tell(
        deleted
          ? `${nameOf(this.id)}: offsets ${position} to ${start - 1n} were deleted before they were read; the consumer continues at offset ${start}`
          : `${nameOf(this.id)}: ${error.message}; the position is reset to offset ${reset}, so records may be skipped`,
      );
      // The log may have been cut below the committed offset, which then has moved too.
      this.#needsCommitted = true;
      this.#moveTo(reset);
    }
  }

  /** The offset to subscribe at, once the leader is seen to know this topic id. */
  async #locate(signal: AbortSignal): Promise<bigint> {
    const { cluster, groupOffsets } = this.owner;
    // A broker can serve records without the quorum, so reading does not depend on this check.
    const checkHistory = () =>
      cluster.history.check(signal).then(
        () => true,
        () => false,
      );
    const checked = await checkHistory();
    if (!cluster.known(this.id.topic)) await cluster.lookUp(this.id.topic, signal);
    if (groupOffsets && (this.#needsCommitted || this.mustCommitStart)) {
      const committed = await groupOffsets.fetch(this.id, signal);
      throwIfAborted(signal);
      this.committed = committed?.offset;
      if (committed && (this.#next === undefined || this.mustCommitStart))
        this.#moveTo(committed.offset, committed.leaderEpoch);
      this.#needsCommitted = false;
    }
    // Fails if the topic id is gone, which is a reason to wait for its successor, not to give up.
    const earliest = await cluster.offsets.find(this.id, "earliest", signal);
    // The check may have failed only because the restored cluster was still starting.
    if (!checked) await checkHistory();
    throwIfAborted(signal);
    const isFirstStart = this.#next === undefined;
    const target = this.#next ?? this.#startWithoutOffset();
    const found =
      target === "latest" ? await cluster.offsets.find(this.id, target, signal) : earliest;
    throwIfAborted(signal);
    const offset = typeof target === "bigint" ? target : found;
    if (offset !== this.#next) this.#moveTo(offset);
    if (groupOffsets && isFirstStart && target === "latest") this.mustCommitStart = true;
    await this.#commitStart(signal);
    return offset;
  }

  /** Without this commit, the next owner would find a later log end offset, and skip records. */
  async #commitStart(signal: AbortSignal): Promise<void> {
    while (this.mustCommitStart) {
      try {
        await this.owner.commitStarts();
      } catch (caught) {
        const error = asError(caught);
        // The commit is shared, so the failure may be that of another partition.
        if (!this.mustCommitStart) break;
        if (isDenial(error)) throw error;
        const message = `the commit of the start offset failed: ${error.message}`;
        throw new MillstreamError(error.reason, message, { ...error, retriable: true });
      }
      throwIfAborted(signal);
    }
  }

  #subscribe(offset: bigint, signal: AbortSignal): Promise<never> {
    const { cluster, changed } = this.owner;
    const { topic, topicId, partition } = this.id;
    const start = { kind: { case: "offset", value: offset } } as const;
    const request = {
      topic,
      topicId,
      partitions: [partition],
      start,
      lastEpoch: this.#lastEpoch,
      reportGaps: true,
    };
    this.#leader = cluster.leader(topic, partition);
    return cluster.brokers.stream(this.#leader, signal, async ({ broker }, options) => {
      const hasRoom = () => this.#buffer.bytes < this.owner.shareBytes;
      await this.#taken.until(hasRoom, signal);
      for await (const { records, gap } of broker.subscribe(request, options)) {
        throwIfAborted(signal);
        if (gap) this.#skip(gap);
        const last = records.at(-1);
        if (!last) continue;
        this.#buffer.add(records);
        this.#next = last.offset + 1n;
        this.#lastEpoch = last.leaderEpoch;
        changed.notify();
        // Flow control of HTTP/2 holds the broker back meanwhile.
        await this.#taken.until(hasRoom, signal);
      }
      throw new MillstreamError("UNAVAILABLE", "the broker closed the stream", { retriable: true });
    });
  }
}
