/** Chooses the partitions of one topic's records. */

import { MillstreamError } from "../client/error.js";
import { KeyPartitioner, type Topic } from "../gen/millstream/v1/metadata_service_pb.js";
import type { PreparedRecord } from "./record.js";

// zlib.crc32 is missing before Node 20.15.
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0xedb88320 ^ (crc >>> 1) : crc >>> 1;
  return crc;
});

function crc32(data: Uint8Array): number {
  let crc = -1;
  for (const byte of data) crc = (CRC_TABLE[(crc ^ byte) & 0xff] as number) ^ (crc >>> 8);
  return ~crc >>> 0;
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

  constructor(private readonly batchSize: number) {}

  choose(topic: Topic, { partition, key, bytes }: PreparedRecord): number {
    if (partition !== undefined) {
      checkPartition(topic, partition);
      return partition;
    }
    if (key?.length) {
      if (![KeyPartitioner.UNSPECIFIED, KeyPartitioner.CRC32].includes(topic.keyPartitioner)) {
        throw new MillstreamError(
          "UNSUPPORTED",
          `this SDK does not know the key partitioner of topic ${topic.name}: set the partition`,
        );
      }
      return crc32(key) % topic.partitions.length;
    }
    if (this.#stickyBytes >= this.batchSize) {
      this.#sticky++;
      this.#stickyBytes = 0;
    }
    this.#stickyBytes += bytes || 1;
    return this.#sticky % topic.partitions.length;
  }
}
