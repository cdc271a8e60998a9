/** The producer's public API. */

import { Cluster } from "../client/cluster.js";
import { MillstreamError } from "../client/error.js";
import { signalOf, type WaitOptions } from "../client/options.js";
import { throwIfAborted } from "../client/waiting.js";
import { Backlog } from "./backlog.js";
import type { SendResult } from "./delivery.js";
import { Identities } from "./identity.js";
import { type ProducerOptions, type ProducerSettings, producerSettings } from "./options.js";
import { type ProducerRecord, prepare } from "./record.js";
import { TopicRouter } from "./topic_router.js";

/**
 * Sends records to topics, and connects on first use. Retries neither duplicate records nor reorder
 * them within a partition.
 */
export class Producer implements AsyncDisposable {
  readonly #settings: ProducerSettings;
  readonly #cluster: Cluster;
  readonly #identities: Identities;
  readonly #backlog: Backlog;
  readonly #routers = new Map<string, TopicRouter>();
  #closing = false;

  constructor(options: ProducerOptions = {}) {
    this.#settings = producerSettings(options);
    this.#cluster = new Cluster(this.#settings, { createMissing: true });
    this.#identities = new Identities(this.#cluster);
    this.#backlog = new Backlog(this.#settings.bufferMemory, this.#cluster.warnings);
  }

  /**
   * Resolves when all in-sync replicas have the record. Concurrent sends share batches. An abort
   * cancels the send. If it is too late to cancel, the error is `indeterminate`.
   *
   * If the program ignores the promise, `flush` or `close` reports the failure. If it calls
   * neither, the process prints the failure when it exits, and its exit code is 1.
   */
  send(record: ProducerRecord, options?: WaitOptions): Promise<SendResult> {
    // No flush may follow a close, so this rejection is an ordinary one.
    if (this.#closing)
      return Promise.reject(new MillstreamError("CLOSED", "the producer is closed"));
    const receipt = this.#backlog.newReceipt();
    // Not async: handlers of this very promise run before a flush that waits for it returns.
    try {
      const signal = signalOf(options);
      throwIfAborted(signal);
      const prepared = prepare(record);
      const { maxRequestSize, lingerMs } = this.#settings;
      if (prepared.bytes > maxRequestSize) {
        throw new MillstreamError(
          "RECORD_TOO_LARGE",
          `a record of ${prepared.bytes} bytes exceeds maxRequestSize, ${maxRequestSize}`,
        );
      }
      const delivery = this.#backlog.add(prepared, receipt, signal);
      this.#router(prepared.topic).add(delivery);
      if (lingerMs && this.#backlog.crowded) this.#hurry();
    } catch (caught) {
      receipt.reject(caught);
    }
    return receipt;
  }

  /** Waits until half of `bufferMemory` is free. Use it in loops that do not await their sends. */
  async ready(options?: WaitOptions): Promise<void> {
    await this.#backlog.room(signalOf(options));
  }

  /**
   * Sends all buffered records and waits for them. Throws the first failure of a record whose
   * promise the program has ignored, unless an earlier flush has thrown since that failure.
   */
  async flush(options?: WaitOptions): Promise<void> {
    this.#hurry();
    await this.#backlog.drained(signalOf(options));
    await this.#backlog.reportFailures();
  }

  /**
   * Sends all buffered records, disconnects, and then throws as `flush` does. An abort disconnects
   * at once, and pending sends fail as `CLOSED`.
   */
  async close(options?: WaitOptions): Promise<void> {
    const signal = signalOf(options);
    this.#closing = true;
    this.#hurry();
    try {
      await this.#backlog.drained(signal);
    } finally {
      this.#cluster.close();
      await this.#backlog.drained();
      await this.#backlog.reportFailures();
    }
  }

  /** Same as `close()`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #hurry(): void {
    for (const router of this.#routers.values()) router.hurry();
  }

  #router(topic: string): TopicRouter {
    let router = this.#routers.get(topic);
    if (!router) {
      router = new TopicRouter(this.#settings, this.#cluster, this.#identities, topic);
      this.#routers.set(topic, router);
    }
    return router;
  }
}
