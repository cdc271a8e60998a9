/** Stores a member's offsets, one commit at a time so that they keep their order. */

import { MillstreamError, withFate } from "../client/error.js";
import { retry } from "../client/retry.js";
import { resultError } from "../client/status.js";
import { within } from "../client/waiting.js";
import type { Assignment } from "./assignment.js";
import type { Member } from "./member.js";
import type { Position } from "./offsets.js";
import type { Reader } from "./reader.js";
import { nameOf } from "./record.js";

interface PositionToCommit extends Position {
  /** The reader's number of seeks when the commit was requested. */
  readonly seeks: number;
}

/** Only the first offset that is stored after a seek may replace a higher one. */
function rewinds(reader: Reader, { seeks }: PositionToCommit): boolean {
  return seeks > reader.committedSeeks;
}

interface Commit {
  positions: Map<Reader, PositionToCommit>;
  /** True: a partition that the consumer no longer reads is skipped, and is not a failure. */
  skipsRevoked: boolean;
  /** The first failure that no retry mends. Other partitions go on. */
  refusal?: MillstreamError;
  /** True if an attempt was left without an answer. */
  unsure: boolean;
  /** The member's denial when the commit began. A grant may have followed, so it is ignored. */
  oldDenial: MillstreamError | undefined;
}

// The partition is being revoked because its offset was reset, or its topic was deleted.
const REVOKING = new Set(["INVALID_COMMIT_OFFSET", "UNKNOWN_TOPIC"]);

export class Commits {
  /** Resolves when all commits so far have ended, well or not. */
  settled: Promise<void> = Promise.resolve();
  #starts: Promise<void> | undefined;

  constructor(
    private readonly assignment: Assignment,
    private readonly member: () => Member,
  ) {}

  addProcessed(readers: Reader[]): Promise<void> {
    return this.#add(readers.map((reader) => [reader, reader.processed]));
  }

  /** Commits positions that the program has named, except those of revoked partitions. */
  addNamed(positions: Map<Reader, Position>): Promise<void> {
    return this.#add(positions, true);
  }

  /** Commits the start positions that readers wait for. Callers that overlap share one commit. */
  addStarts(): Promise<void> {
    this.#starts ??= this.addProcessed(
      this.assignment.readers.filter((reader) => reader.mustCommitStart),
    ).finally(() => {
      this.#starts = undefined;
    });
    return this.#starts;
  }

  #add(positions: Iterable<[Reader, Position | undefined]>, skipsRevoked = false): Promise<void> {
    const { settings, cluster } = this.assignment;
    const oldDenial = this.member().denial;
    const commit: Commit = { positions: new Map(), skipsRevoked, unsure: false, oldDenial };
    for (const [reader, position] of positions) {
      if (position) commit.positions.set(reader, { ...position, seeks: reader.seeks });
    }
    const earlier = this.settled;
    const late = "the commit did not complete within defaultApiTimeoutMs";
    const done = within(settings.defaultApiTimeoutMs, late, cluster.closed, async (signal) => {
      await earlier;
      await retry(
        signal,
        () => this.#attempt(commit, signal),
        (error) => {
          // A stale epoch is part of any rebalance.
          if (error.reason !== "STALE_MEMBER_EPOCH") cluster.warnings.retrying("commit", error);
        },
      );
      if (commit.refusal) throw withFate(commit.refusal, commit.unsure);
    });
    this.settled = done.catch(() => {});
    return done;
  }

  async #attempt(commit: Commit, signal: AbortSignal): Promise<void> {
    // No await may come between the check of ownership and the send.
    while (this.#prune(commit) && !this.member().connected) {
      await this.assignment.changed.until(
        () => !this.#prune(commit) || this.member().connected,
        signal,
      );
    }
    const sent = [...commit.positions];
    if (!sent.length) return;
    const offsets = sent.map(([reader, position]) => ({
      ...reader.id,
      offset: position.offset,
      leaderEpoch: position.leaderEpoch,
      rewind: rewinds(reader, position),
    }));
    const results = await this.member()
      .commit(offsets, signal)
      .catch((caught) => {
        commit.unsure = true;
        throw caught;
      });
    let again: MillstreamError | undefined;
    for (const [index, [reader, { offset, seeks }]] of sent.entries()) {
      const result = results[index];
      if (!result) throw new MillstreamError("INTERNAL", "the commit response omits a result");
      const error = result.error ? resultError(result) : undefined;
      // A topic id that is gone never comes back.
      if (error?.retriable && error.reason !== "UNKNOWN_TOPIC") {
        commit.unsure ||= error.reason !== "STALE_MEMBER_EPOCH";
        again = error;
        continue;
      }
      commit.positions.delete(reader);
      if (!error) reader.noteCommitted(offset, seeks);
      else if (!(commit.skipsRevoked && REVOKING.has(error.reason))) commit.refusal ??= error;
    }
    if (again) throw again;
  }

  /** Drops what need not or must not be sent; true if something is left. */
  #prune(commit: Commit): boolean {
    const { denial, excluded } = this.member();
    const newDenial = denial === commit.oldDenial ? undefined : denial;
    for (const [reader, position] of commit.positions) {
      // One forbidden topic would fail the whole commit.
      const refusal = excluded.get(reader.id.topic) ?? newDenial;
      if (position.offset <= (reader.committed ?? -1n) && !rewinds(reader, position)) {
        commit.positions.delete(reader);
      } else if (reader.stopped) {
        commit.positions.delete(reader);
        if (commit.skipsRevoked) continue;
        commit.refusal ??= new MillstreamError(
          "UNKNOWN_MEMBER",
          `${nameOf(reader.id)} was lost before the commit, so its records may be read again`,
        );
      } else if (refusal) {
        commit.positions.delete(reader);
        commit.refusal ??= refusal;
      }
    }
    return commit.positions.size > 0;
  }
}
