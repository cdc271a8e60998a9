/** The consumer's public API. */

import { setImmediate } from "node:timers/promises";
import { setCheckAtExit } from "../client/at_exit.js";
import { Cluster } from "../client/cluster.js";
import { asError, MillstreamError, withFate } from "../client/error.js";
import { RESTORED } from "../client/history.js";
import { signalOf, type WaitOptions } from "../client/options.js";
import { checked } from "../client/validation.js";
import { abortable, onAbort, throwIfAborted } from "../client/waiting.js";
import { Assignment } from "./assignment.js";
import { Group } from "./group.js";
import { Handover, partitionsOf } from "./handover.js";
import {
  COMMIT_RULES,
  type CommitOptions,
  type ConsumerOptions,
  consumerSettings,
  POLL_RULES,
  type PollOptions,
} from "./options.js";
import { type ConsumerRecord, nameOf, type SeekTarget, type TopicPartition } from "./record.js";
import { TopicWatch } from "./topic_watch.js";

// A loop over buffered records would never let timers and sockets run, heartbeats among them.
const TURN_MS = 10;

/** When a poll returns without records. */
interface Wait {
  readonly timeoutMs?: number;
  /** True once the program has ended the loop that the poll belongs to. */
  readonly ended: boolean;
}

/**
 * Reads records from topics, alone or in a consumer group, until it is closed.
 *
 * A record counts as processed when the application requests more records, or commits. Automatic
 * commits and `close` include only processed records, so the last record is redelivered if a loop
 * exits with `break` or an exception.
 *
 * While a permission is missing or the login fails, one poll or loop every few seconds throws
 * `PERMISSION_DENIED` or `UNAUTHENTICATED`. Catch the error and continue: the consumer reads the
 * permitted topics, and resumes when the permission or a valid token is back.
 */
export class Consumer implements AsyncIterable<ConsumerRecord>, AsyncDisposable {
  readonly #closing = new AbortController();
  readonly #cluster: Cluster;
  readonly #assignment: Assignment;
  readonly #topics: TopicWatch;
  readonly #group: Group | undefined;
  readonly #handover: Handover;
  #closed: Promise<void> | undefined;
  #polling = false;
  #turnEndMs = 0;

  constructor(options: ConsumerOptions) {
    const settings = consumerSettings(options);
    this.#cluster = new Cluster(settings, { createMissing: false }, () => this.#dropPositions());
    this.#assignment = new Assignment(settings, this.#cluster, () =>
      this.#group?.commits.addStarts(),
    );
    this.#topics = new TopicWatch(this.#assignment, this.#closing.signal);
    this.#group = settings.groupId ? new Group(this.#assignment, this.#closing.signal) : undefined;
    this.#handover = new Handover(this.#assignment, this.#group);
    setCheckAtExit(this.#warnAtExit, true);
  }

  /** Returns the next records, in order within each partition. Empty after a timeout or `close`. */
  async poll(options: PollOptions = {}): Promise<ConsumerRecord[]> {
    const { signal, timeoutMs } = checked("INVALID_REQUEST", "the options", options, POLL_RULES);
    throwIfAborted(this.#closing.signal);
    return this.#poll(this.#assignment.settings.maxPollRecords, signal, {
      timeoutMs,
      ended: false,
    });
  }

  /** Yields records until `close`. A later loop continues after the last record yielded. */
  records(options?: WaitOptions): AsyncGenerator<ConsumerRecord, void> {
    const wait = { ended: false };
    const loop = this.#loop(options, wait);
    // A generator would end only after its pending read, which takes a record that is then dropped.
    // A Node stream is usually in such a read when it is destroyed.
    const endingFirst =
      <Value, Result>(method: (value: Value) => Result) =>
      (value: Value) => {
        wait.ended = true;
        this.#assignment.changed.notify();
        return method.call(loop, value);
      };
    return Object.assign(loop, {
      return: endingFirst(loop.return),
      throw: endingFirst(loop.throw),
    });
  }

  /** Same as `records()`. */
  [Symbol.asyncIterator](): AsyncGenerator<ConsumerRecord, void> {
    return this.records();
  }

  /**
   * Commits the position of each partition: the offset after the last record returned, or the
   * target of a later seek. In a rebalance callback, it commits only the processed records. If
   * records pass through a stream or to workers, name the finished ones in `records`. An aborted
   * commit may still succeed.
   */
  async commit(options: CommitOptions = {}): Promise<void> {
    const { signal, records } = checked("INVALID_REQUEST", "the options", options, COMMIT_RULES);
    throwIfAborted(signal);
    this.#checkUsable();
    if (!this.#group) throw new MillstreamError("INVALID_CONFIG", "a commit needs a groupId");
    this.#group.tick();
    const { readers, lost } = this.#assignment;
    if (!records && !this.#handover.calledByHook) this.#assignment.markProcessed();
    const done = records
      ? this.#group.commits.addNamed(this.#assignment.positionsAfter(records))
      : this.#group.commits.addProcessed([...readers, ...lost]);
    try {
      await abortable(done, signal);
    } catch (caught) {
      const cutShort = signal?.aborted || this.#cluster.closed.aborted;
      throw withFate(caught, cutShort || asError(caught).indeterminate);
    }
  }

  /**
   * Sets the position of an assigned partition, and returns its next offset. Records that were
   * prefetched from the old position are dropped. In a group, `onAssign` is the earliest time to
   * seek.
   *
   * All records before the new position count as processed. The next commit stores the position
   * even if it is below the group's committed offset, so a replay continues after a restart.
   */
  async seek(partition: TopicPartition, to: SeekTarget, options?: WaitOptions): Promise<bigint> {
    const signal = signalOf(options);
    const isOffset = typeof to === "bigint" && to >= 0n && to < 2n ** 63n;
    if (!partition?.topic || !(isOffset || to === "earliest" || to === "latest")) {
      throw new MillstreamError(
        "INVALID_REQUEST",
        'seek takes { topic, partition } and then an offset such as 5n, "earliest" or "latest"',
      );
    }
    throwIfAborted(signal);
    if (!this.#group && !this.#topics.complete) {
      await this.#until(() => {
        this.#assignment.denials.throwNext();
        return this.#topics.complete;
      }, signal);
    }
    const reader = this.#assignment.find(partition);
    reader?.seek(to);
    return this.#until(() => {
      if (!reader || reader.stopped) {
        throw new MillstreamError(
          "INVALID_REQUEST",
          `${nameOf(partition)} is not assigned to this consumer`,
        );
      }
      const failure = reader.failure ?? reader.denial;
      if (failure) throw failure;
      return reader.delivered?.offset;
    }, signal);
  }

  /** Returns the partitions that are currently assigned to this consumer. */
  assignment(): TopicPartition[] {
    this.#group?.tick();
    return partitionsOf(this.#assignment.readers);
  }

  /**
   * Stops loops and polls, calls `onRevoke`, commits the processed records if commits are
   * automatic, and leaves the group. It disconnects even if it throws. An abort skips the remaining
   * steps.
   */
  async close(options?: WaitOptions): Promise<void> {
    const signal = signalOf(options);
    if (this.#handover.calledByHook) {
      const message =
        "a rebalance callback cannot close its consumer, which waits for the callback";
      throw new MillstreamError("INVALID_REQUEST", message);
    }
    const unlink = onAbort(signal, () => this.#cluster.close());
    this.#closed ??= this.#shutDown();
    await abortable(this.#closed, signal).finally(unlink);
  }

  /** Same as `close()`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #shutDown(): Promise<void> {
    this.#closing.abort(new MillstreamError("CLOSED", "the consumer is closed"));
    this.#assignment.changed.notify();
    try {
      await abortable(this.#handover.finish(), this.#cluster.closed);
      this.#warnOfUncommitted();
    } finally {
      setCheckAtExit(this.#warnAtExit, false);
      this.#assignment.loseAll();
      await this.#group?.close();
      this.#cluster.close();
      this.#assignment.changed.notify();
    }
  }

  // An open consumer keeps Node alive, so a job without `close` ends with `process.exit`.
  readonly #warnAtExit = (exitCode: number): void => {
    if (!exitCode) this.#warnOfUncommitted();
  };

  #warnOfUncommitted(): void {
    const count = this.#assignment.readers.reduce((sum, one) => sum + one.uncommitted, 0);
    if (!this.#group || !count) return;
    this.#cluster.warnings.tell(
      `the consumer stops with ${count === 1 ? "1 delivered record" : `up to ${count} delivered records`} ` +
        "that it has not committed, which the group will receive again: " +
        "call commit() after processing records",
    );
  }

  async *#loop(options: WaitOptions | undefined, wait: Wait): AsyncGenerator<ConsumerRecord, void> {
    const signal = signalOf(options);
    while (!this.#closing.signal.aborted && !wait.ended) {
      const [record] = await this.#poll(1, signal, wait);
      if (record) yield record;
    }
  }

  async #poll(max: number, signal: AbortSignal | undefined, wait: Wait): Promise<ConsumerRecord[]> {
    if (this.#polling) {
      throw new MillstreamError("INVALID_REQUEST", "another poll or loop is waiting for records");
    }
    // Before anything counts as processed: the same signal may have cut that work short.
    throwIfAborted(signal);
    const deadlineMs = performance.now() + (wait.timeoutMs ?? Infinity);
    this.#polling = true;
    this.#assignment.markProcessed();
    this.#group?.pollBegan();
    try {
      if (performance.now() > this.#turnEndMs) {
        await setImmediate();
        this.#turnEndMs = performance.now() + TURN_MS;
      }
      while (!this.#closing.signal.aborted && !wait.ended) {
        throwIfAborted(signal);
        this.#group?.tick();
        if (this.#handover.advance()) {
          this.#checkUsable();
          this.#assignment.denials.throwNext();
          // Nothing may wait or throw once records are taken, or they would be skipped.
          const records = this.#assignment.take(max);
          if (records.length) return records;
        }
        if (performance.now() >= deadlineMs) break;
        await this.#assignment.changed.wait(signal, deadlineMs - performance.now());
      }
      return [];
    } finally {
      this.#polling = false;
      this.#group?.pollEnded();
    }
  }

  #until<T>(find: () => T | false | undefined, signal: AbortSignal | undefined): Promise<T> {
    return this.#assignment.changed.until(() => {
      throwIfAborted(this.#closing.signal);
      this.#checkUsable();
      return find();
    }, signal);
  }

  /** After a restore of the cluster, the logs may be shorter or hold other records. */
  #dropPositions(): void {
    if (this.#group) this.#group.expire(RESTORED);
    else for (const reader of this.#assignment.readers) reader.startAt(undefined);
    this.#assignment.doubted.notify();
  }

  #checkUsable(): void {
    throwIfAborted(this.#cluster.closed);
    if (this.#assignment.fatal) throw this.#assignment.fatal;
  }
}
