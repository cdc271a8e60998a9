/** The record and partition types that the consumer returns. */

import type { SubscribedRecord } from "../gen/millstream/v1/broker_service_pb.js";

/** A partition of a topic. Records and send results also satisfy this interface. */
export interface TopicPartition {
  readonly topic: string;
  readonly partition: number;
}

/** An offset, the log start offset (`earliest`) or the high watermark (`latest`). */
export type SeekTarget = bigint | "earliest" | "latest";

/** A partition identified by topic id, which distinguishes it from that of a recreated topic. */
export interface PartitionId extends TopicPartition {
  readonly topicId: Uint8Array;
}

export function nameOf({ topic, partition }: TopicPartition): string {
  return `${topic}-${partition}`;
}

export function sameTopic(one: { topicId: Uint8Array }, other: { topicId: Uint8Array }): boolean {
  return Buffer.compare(one.topicId, other.topicId) === 0;
}

// A copy, because a view that the application keeps would hold on to the whole message.
function copy(data: Uint8Array | string | undefined): Buffer | null {
  return data === undefined ? null : Buffer.from(data);
}

function base64(data: Buffer | null): string | null {
  return data?.toString("base64") ?? null;
}

/** A record that was read. */
export class ConsumerRecord implements TopicPartition {
  readonly partition: number;
  readonly offset: bigint;
  /** Milliseconds since the Unix epoch. */
  readonly timestampMs: number;
  readonly key: Buffer | null;
  readonly value: Buffer | null;
  /** Names and values, in order. Names may repeat. */
  readonly headers: readonly (readonly [string, Buffer | null])[];

  constructor(
    readonly topic: string,
    message: SubscribedRecord,
  ) {
    this.partition = message.partition;
    this.offset = message.offset;
    this.timestampMs = Number(message.timestampMs);
    this.key = copy(message.keyForm.value);
    this.value = copy(message.valueForm.value);
    this.headers = message.headers.map(({ name, value }) => [name, copy(value)]);
  }

  /** Follows Protobuf's JSON mapping: the offset is a decimal string, and bytes are Base64. */
  toJSON() {
    return {
      topic: this.topic,
      partition: this.partition,
      offset: this.offset.toString(),
      timestampMs: this.timestampMs,
      key: base64(this.key),
      value: base64(this.value),
      headers: this.headers.map(([name, value]) => [name, base64(value)] as const),
    };
  }
}
