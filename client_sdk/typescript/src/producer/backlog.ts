/** The records that are not acknowledged yet, and the bound on their memory. */

import { MillstreamError } from "../client/error.js";
import { Condition } from "../client/waiting.js";
import { Delivery } from "./delivery.js";
import type { PreparedRecord } from "./record.js";

// Empty records take memory too.
const OVERHEAD_BYTES = 128;

export class Backlog {
  readonly #deliveries = new Set<Delivery>();
  readonly #shrunk = new Condition();
  #bytes = 0;

  constructor(private readonly bytesMax: number) {}

  /** True from half of the bound on. The other half is for senders that are woken together. */
  get crowded(): boolean {
    return this.#bytes >= this.bytesMax / 2;
  }

  add(record: PreparedRecord, signal: AbortSignal | undefined): Delivery {
    // A send that waited here would hold its record, and nothing would bound the number of those.
    if (this.#bytes >= this.bytesMax) {
      const message = "bufferMemory is exhausted: await producer.ready() before each send";
      throw new MillstreamError("BUFFER_FULL", message, { retriable: true });
    }
    const delivery = new Delivery(record, signal, this.#remove);
    this.#deliveries.add(delivery);
    this.#bytes += record.bytes + OVERHEAD_BYTES;
    return delivery;
  }

  async room(signal: AbortSignal | undefined): Promise<void> {
    await this.#shrunk.until(() => !this.crowded, signal);
  }

  /** Waits for the records that are here now. */
  async drained(signal: AbortSignal | undefined): Promise<void> {
    for (const one of [...this.#deliveries]) {
      if (this.#deliveries.has(one))
        await this.#shrunk.until(() => !this.#deliveries.has(one), signal);
    }
  }

  readonly #remove = (delivery: Delivery): void => {
    this.#deliveries.delete(delivery);
    this.#bytes -= delivery.record.bytes + OVERHEAD_BYTES;
    this.#shrunk.notify();
  };
}
