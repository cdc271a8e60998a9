/** A record in flight, and the promise that the application holds for it. */

import { withFate } from "../client/error.js";
import { onAbort } from "../client/waiting.js";
import type { PublishedRecord } from "../gen/millstream/v1/broker_service_pb.js";
import type { Receipt } from "./receipt.js";
import type { PreparedRecord } from "./record.js";

/** Where a record was stored. */
export class SendResult {
  constructor(
    readonly topic: string,
    readonly partition: number,
    /** Null if the send was a duplicate whose offset the broker no longer knows. */
    readonly offset: bigint | null,
    /** Milliseconds since the Unix epoch. */
    readonly timestampMs: number,
  ) {}

  /** Represents the offset as a decimal string. */
  toJSON() {
    const { topic, partition, offset, timestampMs } = this;
    return { topic, partition, offset: offset?.toString() ?? null, timestampMs };
  }
}

export class Delivery {
  readonly createdMs = performance.now();
  /** True once its batch has a sequence number, after which the send cannot be cancelled. */
  numbered = false;
  aborted = false;
  /** True if its key may be mapped to a partition with metadata from before the send. */
  hashedFromCache = false;
  readonly #unlink: () => void;

  constructor(
    readonly record: PreparedRecord,
    private readonly receipt: Receipt<SendResult>,
    signal: AbortSignal | undefined,
    private readonly onEnd: (delivery: Delivery) => void,
  ) {
    this.#unlink = onAbort(signal, (error) => {
      this.aborted = true;
      receipt.reject(withFate(error, this.numbered));
    });
  }

  succeed(partition: number, stored: PublishedRecord | undefined): void {
    const timestampMs = Number(stored?.timestampMs ?? this.record.timestampMs);
    this.receipt.resolve(
      new SendResult(this.record.topic, partition, stored?.offset ?? null, timestampMs),
    );
    this.end();
  }

  fail(error: unknown): void {
    this.receipt.reject(error);
    this.end();
  }

  /** Releases the record's buffer memory. */
  end(): void {
    this.#unlink();
    this.onEnd(this);
  }
}
