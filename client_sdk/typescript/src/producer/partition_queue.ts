/** Gathers the records of one partition into batches, and sends those in order. */

import { setImmediate } from "node:timers/promises";
import { asError, RejectedRecords } from "../client/error.js";
import { Condition, within } from "../client/waiting.js";
import type { Delivery } from "./delivery.js";
import type { ProducerSettings } from "./options.js";
import { type Publisher, TopicRecreated } from "./publisher.js";

// Brokers take 20,000, but encoding so many holds up the event loop.
const RECORDS_MAX = 5_000;
// A broker makes several batches of times further apart, and it recognises only five repeats.
const TIME_SPAN_MS_MAX = 2 ** 31 - 1;
// A broker rejects a whole batch with these reasons if one of its records is at fault.
const RECORD_FAULTS = new Set(["RECORD_TOO_LARGE", "REQUEST_TOO_LARGE", "INVALID_REQUEST"]);

interface Batch {
  first: Delivery;
  deliveries: Delivery[];
  bytes: number;
  due: boolean;
}

export class PartitionQueue {
  readonly #batches: Batch[] = [];
  readonly #hurried = new Condition();
  #running: Promise<void> | undefined;

  constructor(
    private readonly settings: ProducerSettings,
    private readonly publisher: Publisher,
    private readonly closed: AbortSignal,
    /** Receives the records that need a partition of the recreated topic, in order. */
    private readonly onRecreated: (deliveries: Delivery[]) => void,
  ) {}

  get idle(): boolean {
    return !this.#running;
  }

  /** Sends the records that are here now without lingering, and waits for them. */
  async drain(): Promise<void> {
    this.hurry();
    await this.#running;
  }

  add(delivery: Delivery): void {
    let batch = this.#batches.at(-1);
    if (!batch || !this.#fits(batch, delivery)) {
      this.hurry();
      batch = { first: delivery, deliveries: [], bytes: 0, due: false };
      this.#batches.push(batch);
    }
    batch.deliveries.push(delivery);
    batch.bytes += delivery.record.bytes;
    if (batch.bytes >= this.settings.batchSize) this.hurry();
    this.#running ??= this.#run();
  }

  /** Ends the lingering of what is here now. */
  hurry(): void {
    const last = this.#batches.at(-1);
    if (last) last.due = true;
    this.#hurried.notify();
  }

  #fits({ first, deliveries, bytes }: Batch, { record, createdMs }: Delivery): boolean {
    const { batchSize, lingerMs, deliveryTimeoutMs } = this.settings;
    return (
      deliveries.length < RECORDS_MAX &&
      bytes + record.bytes <= batchSize &&
      Math.abs(record.timestampMs - first.record.timestampMs) < TIME_SPAN_MS_MAX &&
      // A batch expires as a whole, so a record in an old one would get little time.
      createdMs - first.createdMs <= lingerMs + deliveryTimeoutMs / 10
    );
  }

  async #run(): Promise<void> {
    for (let batch = this.#batches[0]; batch; batch = this.#batches[0]) {
      await setImmediate();
      const { createdMs } = batch.first;
      const lingerMs = createdMs + this.settings.lingerMs - performance.now();
      if (!batch.due && lingerMs > 0) await this.#hurried.wait(this.closed, lingerMs);
      this.#batches.shift();
      await this.#deliver(batch.deliveries, createdMs + this.settings.deliveryTimeoutMs);
    }
    this.#running = undefined;
  }

  async #deliver(deliveries: Delivery[], deadlineMs: number): Promise<void> {
    for (const one of deliveries) {
      if (one.aborted) one.end();
      else one.numbered = true;
    }
    const wanted = deliveries.filter((one) => !one.aborted);
    if (!wanted.length) return;
    try {
      const stored = await within(
        deadlineMs - performance.now(),
        "the record was not acknowledged within deliveryTimeoutMs",
        this.closed,
        (signal) => this.publisher.publish(wanted, signal),
      );
      for (const [index, one] of wanted.entries())
        one.succeed(this.publisher.partition, stored[index]);
    } catch (caught) {
      const error = asError(caught);
      if (error instanceof TopicRecreated) {
        for (const one of wanted) one.numbered = false;
        this.onRecreated(wanted);
      } else if (error instanceof RejectedRecords && wanted.some((_, index) => error.has(index))) {
        for (const [index, one] of wanted.entries()) if (error.has(index)) one.fail(error);
        await this.#deliver(
          wanted.filter((_, index) => !error.has(index)),
          deadlineMs,
        );
      } else if (RECORD_FAULTS.has(error.reason) && !error.indeterminate && wanted.length > 1) {
        // One bad record must not fail its neighbours.
        const half = wanted.length >> 1;
        await this.#deliver(wanted.slice(0, half), deadlineMs);
        await this.#deliver(wanted.slice(half), deadlineMs);
      } else {
        for (const one of wanted) one.fail(error);
      }
    }
  }
}
