/** One record on its way, and the promise that the application holds for it. */

import { withFate } from "../client/error.js";
import { onAbort } from "../client/waiting.js";
import type { PublishedRecord } from "../gen/millstream/v1/broker_service_pb.js";
import type { PreparedRecord } from "./record.js";

/** Where a record was stored. */
export class SendResult {
  constructor(
    readonly topic: string,
    readonly partition: number,
    /** Null if an earlier attempt stored the record and the broker no longer knows where. */
    readonly offset: bigint | null,
    /** Milliseconds since 1970 UTC. */
    readonly timestampMs: number,
  ) {}

  /** With the offset as a decimal string. */
  toJSON() {
    const { topic, partition, offset, timestampMs } = this;
    return { topic, partition, offset: offset?.toString() ?? null, timestampMs };
  }
}

export class Delivery {
  readonly createdMs = performance.now();
  readonly result: Promise<SendResult>;
  /** True once its batch has a sequence: then it cannot be taken back. */
  numbered = false;
  aborted = false;
  #resolve!: (result: SendResult) => void;
  #reject!: (error: unknown) => void;
  readonly #unlink: () => void;

  constructor(
    readonly record: PreparedRecord,
    signal: AbortSignal | undefined,
    private readonly onEnd: (delivery: Delivery) => void,
  ) {
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.#unlink = onAbort(signal, (error) => {
      this.aborted = true;
      this.#reject(withFate(error, this.numbered));
    });
  }

  succeed(partition: number, stored: PublishedRecord | undefined): void {
    const timestampMs = Number(stored?.timestampMs ?? this.record.timestampMs);
    this.#resolve(
      new SendResult(this.record.topic, partition, stored?.offset ?? null, timestampMs),
    );
    this.end();
  }

  fail(error: unknown): void {
    this.#reject(error);
    this.end();
  }

  /** Gives its memory back. */
  end(): void {
    this.#unlink();
    this.onEnd(this);
  }
}
