/** The records that are pending or have failed unnoticed, and the bound on their memory. */

import { setImmediate } from "node:timers/promises";
import { setCheckAtExit } from "../client/at_exit.js";
import { MillstreamError } from "../client/error.js";
import { Condition } from "../client/waiting.js";
import type { Warnings } from "../client/warnings.js";
import { Delivery, type SendResult } from "./delivery.js";
import { Receipt } from "./receipt.js";
import type { PreparedRecord } from "./record.js";
import { UnreportedFailures } from "./unreported_failures.js";

// Empty records take memory too.
const OVERHEAD_BYTES = 128;
// A service may never flush, so a failure that stays unreported for this long is logged.
const WARNING_DELAY_MS = 1_000;

export class Backlog {
  readonly #deliveries = new Set<Delivery>();
  readonly #failures = new UnreportedFailures(() => this.#failuresChanged());
  readonly #shrunk = new Condition();
  #bytes = 0;
  #warningTimer: NodeJS.Timeout | undefined;

  constructor(
    private readonly bytesMax: number,
    private readonly warnings: Warnings,
  ) {}

  /** True from half of the bound on. The other half is for senders that are woken together. */
  get crowded(): boolean {
    return this.#bytes >= this.bytesMax / 2;
  }

  newReceipt(): Receipt<SendResult> {
    return new Receipt(this.#failures);
  }

  add(
    record: PreparedRecord,
    receipt: Receipt<SendResult>,
    signal: AbortSignal | undefined,
  ): Delivery {
    // A send that waited here would hold its record, and nothing would bound the number of those.
    if (this.#bytes >= this.bytesMax) {
      const message = "bufferMemory is exhausted: await producer.ready() before each send";
      throw new MillstreamError("BUFFER_FULL", message, { retriable: true });
    }
    const delivery = new Delivery(record, receipt, signal, this.#remove);
    this.#deliveries.add(delivery);
    this.#bytes += record.bytes + OVERHEAD_BYTES;
    this.#updateExitCheck();
    return delivery;
  }

  async room(signal: AbortSignal | undefined): Promise<void> {
    await this.#shrunk.until(() => !this.crowded, signal);
  }

  /** Waits for the records that are here now. */
  async drained(signal?: AbortSignal): Promise<void> {
    for (const one of [...this.#deliveries]) {
      if (this.#deliveries.has(one))
        await this.#shrunk.until(() => !this.#deliveries.has(one), signal);
    }
  }

  /** Throws the first unreported failure, and forgets all of them. */
  async reportFailures(): Promise<void> {
    if (this.#failures.empty) return;
    // `await` and `Promise.all` attach their handlers only in a later microtask.
    await setImmediate();
    this.#failures.report();
  }

  readonly #remove = (delivery: Delivery): void => {
    this.#deliveries.delete(delivery);
    this.#bytes -= delivery.record.bytes + OVERHEAD_BYTES;
    this.#updateExitCheck();
    this.#shrunk.notify();
  };

  #failuresChanged(): void {
    this.#updateExitCheck();
    if (this.#failures.empty) return;
    this.#warningTimer ??= setTimeout(() => {
      this.#warningTimer = undefined;
      const { summary } = this.#failures;
      if (!summary) return;
      const advice = "await the promise of send(), or call flush()";
      this.warnings.recurring("unreported", `${summary.message} (${summary.reason}); ${advice}`);
    }, WARNING_DELAY_MS).unref();
  }

  #updateExitCheck(): void {
    setCheckAtExit(this.#failAtExit, this.#deliveries.size > 0 || !this.#failures.empty);
  }

  readonly #failAtExit = (): void => {
    // An abort has already rejected its promise.
    const pending = [...this.#deliveries].filter((one) => !one.aborted).length;
    if (!pending && this.#failures.empty) return;
    const message = `the process exits before ${pending} of its records were acknowledged: await producer.close() first`;
    // As for an unhandled rejection. A logger that writes asynchronously would be too late.
    console.error(
      this.#failures.summary ?? new MillstreamError("CLOSED", message, { indeterminate: true }),
    );
    process.exitCode ||= 1;
  };
}
