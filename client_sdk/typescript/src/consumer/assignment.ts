/** The partitions that a consumer owns, and those that it should own. */

import type { Cluster } from "../client/cluster.js";
import { MillstreamError } from "../client/error.js";
import { Condition } from "../client/waiting.js";
import { Denials } from "./denials.js";
import { GroupOffsets, type Position } from "./offsets.js";
import type { ConsumerSettings } from "./options.js";
import { type Origin, Reader, type ReaderOwner, type Visit } from "./reader.js";
import {
  type ConsumerRecord,
  nameOf,
  type PartitionId,
  type SeekTarget,
  sameTopic,
  type TopicPartition,
} from "./record.js";

export class Assignment implements ReaderOwner {
  readonly changed = new Condition();
  readonly doubted = new Condition();
  readonly denials = new Denials(this.changed);
  readonly visits = new Map<string, Visit>();
  readonly groupOffsets: GroupOffsets | undefined;
  readonly origins: WeakMap<ConsumerRecord, Origin> | undefined;
  /** Owned, but the application has not been told. */
  readonly fresh = new Set<Reader>();
  /** Owned, and to be released. */
  revoked: Reader[] = [];
  /** No longer owned, but the application has not been told. */
  readonly lost: Reader[] = [];
  /** Counts the changes of what is owned. */
  version = 0;
  /** Why the consumer cannot go on. */
  fatal: MillstreamError | undefined;
  /** All that are owned. */
  readers: Reader[] = [];
  #turn = 0;
  readonly #byName = new Map<string, Reader>();
  #target = new Map<string, PartitionId>();
  #startOf: ((id: PartitionId) => SeekTarget | undefined) | undefined;
  readonly #inUse = new Set<Reader>();

  constructor(
    readonly settings: ConsumerSettings,
    readonly cluster: Cluster,
    readonly commitStarts: () => Promise<void> | undefined,
  ) {
    this.groupOffsets = settings.groupId ? new GroupOffsets(cluster, settings.groupId) : undefined;
    this.origins = settings.groupId && !settings.enableAutoCommit ? new WeakMap() : undefined;
  }

  get shareBytes(): number {
    return this.settings.fetchMaxBytes / this.#byName.size;
  }

  find(partition: TopicPartition): Reader | undefined {
    return this.#byName.get(nameOf(partition));
  }

  /** Takes new partitions at once. Those that are missing stay owned until they are released. */
  setTarget(target: PartitionId[], startOf?: (id: PartitionId) => SeekTarget | undefined): void {
    this.#target = new Map(target.map((id) => [nameOf(id), id]));
    this.#startOf = startOf;
    this.#reconcile();
  }

  release(readers: Reader[]): void {
    for (const reader of readers) {
      if (reader.stopped) continue;
      reader.stop();
      this.#byName.delete(nameOf(reader.id));
      this.fresh.delete(reader);
      this.version++;
    }
    this.#reconcile();
  }

  loseAll(): void {
    this.lost.push(...this.readers.filter((reader) => !this.fresh.has(reader)));
    this.#target.clear();
    this.release(this.readers);
  }

  fail(error: MillstreamError): void {
    this.fatal ??= error;
    this.changed.notify();
  }

  /** The application is done with all that it has got. */
  markProcessed(): void {
    for (const reader of this.#inUse) reader.processed = reader.delivered;
    this.#inUse.clear();
    this.changed.notify();
  }

  /** The position after the last of these records in each partition, unless that has moved. */
  positionsAfter(records: readonly ConsumerRecord[]): Map<Reader, Position> {
    if (!this.origins) {
      throw new MillstreamError(
        "INVALID_CONFIG",
        "commit({ records }) needs enableAutoCommit: false, because automatic commits include " +
          "every record that was read ahead",
      );
    }
    const positions = new Map<Reader, Position>();
    for (const record of records) {
      const origin = this.origins.get(record);
      if (!origin) {
        const message = "records must be the objects that this consumer returned, not copies";
        throw new MillstreamError("INVALID_REQUEST", message);
      }
      const { reader, moves, next } = origin;
      if (moves === reader.moves && next.offset > (positions.get(reader)?.offset ?? -1n)) {
        positions.set(reader, next);
      }
    }
    return positions;
  }

  /** Takes buffered records, or throws the failure of a partition; never both. */
  take(max: number): ConsumerRecord[] {
    let records: ConsumerRecord[] = [];
    for (let left = this.#byName.size; left > 0 && records.length < max; left--) {
      this.#turn %= this.readers.length;
      const reader = this.readers[this.#turn] as Reader;
      const { failure } = reader;
      if (failure && records.length) break;
      this.#turn++;
      reader.failure = undefined;
      if (failure) throw failure;
      const taken = reader.take(max - records.length);
      if (!taken.length) continue;
      this.#inUse.add(reader);
      records = records.concat(taken);
    }
    return records;
  }

  #reconcile(): void {
    for (const [name, id] of this.#target) {
      if (this.#byName.has(name)) continue;
      const reader = new Reader(this, id, this.#startOf?.(id));
      this.#byName.set(name, reader);
      this.fresh.add(reader);
      this.version++;
    }
    this.readers = [...this.#byName.values()];
    this.revoked = this.readers.filter(({ id }) => {
      const wanted = this.#target.get(nameOf(id));
      return !wanted || !sameTopic(wanted, id);
    });
    this.changed.notify();
  }
}
