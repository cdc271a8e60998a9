/** Chooses the partitions of one topic's records. */

import { crc32 } from "node:zlib";
import { MillstreamError } from "../client/error.js";
import {
  KeyPartitioner,
  type Partition,
  type Topic,
} from "../gen/millstream/v1/metadata_service_pb.js";
import { murmur2 } from "./murmur2.js";
import type { ProducerOptions } from "./options.js";
import type { PreparedRecord } from "./record.js";

// Kafka's default batch size. With `batchSize`, a burst of jobs would all go to one worker.
const STICKY_BYTES_MAX = 16 * 1024;

// Undefined: the record may go to any partition.
const HASHES = {
  consistent_random: (key: Buffer) => (key.length ? crc32(key) : undefined),
  murmur2_random: (key: Buffer) => murmur2(key) & 0x7fffffff,
};

function partitionerOf({ name, keyPartitioner }: Topic): keyof typeof HASHES {
  switch (keyPartitioner) {
    case KeyPartitioner.UNSPECIFIED:
    case KeyPartitioner.CRC32:
      return "consistent_random";
    case KeyPartitioner.MURMUR2:
      return "murmur2_random";
    default:
      throw new MillstreamError(
        "UNSUPPORTED",
        `this SDK does not know the key partitioner of topic ${name}: upgrade it, or set the partition`,
      );
  }
}

export function checkPartition({ name, partitions }: Topic, partition: number): void {
  if (partition < partitions.length) return;
  throw new MillstreamError(
    "UNKNOWN_PARTITION",
    `topic ${name} has no partition ${partition}: the highest is ${partitions.length - 1}`,
    { retriable: true },
  );
}

export class Partitioner {
  #sticky = Math.floor(Math.random() * 2 ** 30);
  #stickyBytes = 0;

  constructor(
    private readonly explicit: ProducerOptions["partitioner"],
    /** Returns true for a partition without pending records. */
    private readonly isIdle: (partition: number) => boolean,
  ) {}

  choose(topic: Topic, { partition, key, bytes }: PreparedRecord): number {
    if (partition !== undefined) {
      checkPartition(topic, partition);
      return partition;
    }
    const hash = key && HASHES[this.explicit ?? partitionerOf(topic)](key);
    return hash === undefined ? this.#chooseAny(topic, bytes) : hash % topic.partitions.length;
  }

  /** Stays with one partition while that fills a batch, and then takes the next with a leader. */
  #chooseAny({ partitions }: Topic, bytes: number): number {
    this.#sticky %= partitions.length;
    if (this.#stickyBytes >= STICKY_BYTES_MAX || this.isIdle(this.#sticky)) {
      const next = (this.#sticky + 1) % partitions.length;
      const led = ({ leaderId }: Partition) => leaderId !== undefined;
      const found = partitions.find((one, index) => index >= next && led(one));
      this.#sticky = (found ?? partitions.find(led))?.partition ?? next;
      this.#stickyBytes = 0;
    }
    this.#stickyBytes += bytes || 1;
    return this.#sticky;
  }
}
