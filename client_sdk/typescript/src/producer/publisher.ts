/** Stores the batches of one partition exactly once: sequences, retries and new epochs. */

import type { Cluster } from "../client/cluster.js";
import { asError, MillstreamError, RejectedRecords, withFate } from "../client/error.js";
import { RESTORED } from "../client/history.js";
import { retry } from "../client/retry.js";
import { Acks, type PublishedRecord } from "../gen/millstream/v1/broker_service_pb.js";
import type { Identities, Identity } from "./identity.js";
import { checkPartition } from "./partitioner.js";
import type { PreparedRecord } from "./record.js";

const SEQUENCE_MODULUS = 2 ** 31;

export class Publisher {
  #identity: Identity | undefined;
  #sequence = 0;
  // True if an attempt may have stored the batch under way.
  #unsure = false;

  constructor(
    private readonly cluster: Cluster,
    private readonly identities: Identities,
    private readonly topic: string,
    readonly partition: number,
  ) {}

  /** One at a time: unary calls can overtake each other. Empty if the offsets are not known. */
  async publish(records: PreparedRecord[], signal: AbortSignal): Promise<PublishedRecord[]> {
    const { restores } = this.cluster.history;
    this.#unsure = false;
    try {
      const stored = await retry(
        signal,
        () => this.#attempt(records, signal),
        (error) => this.#recover(error, signal),
      );
      this.#sequence = (this.#sequence + records.length) % SEQUENCE_MODULUS;
      return stored;
    } catch (caught) {
      // Under the same numbers the next batch could be taken for a repeat of this one.
      this.#endEpoch();
      // The leader has expected this sequence number, so no earlier attempt has stored the batch.
      if (caught instanceof RejectedRecords) throw caught;
      const error = withFate(caught, this.#unsure);
      if (restores === this.cluster.history.restores) throw error;
      throw new MillstreamError(error.reason, `${RESTORED}: ${error.message}`, error);
    }
  }

  async #attempt(records: PreparedRecord[], signal: AbortSignal): Promise<PublishedRecord[]> {
    const { cluster, topic, partition } = this;
    if (!this.#unsure && this.#predatesRestore) this.#endEpoch();
    this.#identity ??= await this.identities.current(signal);
    const { producerId, producerEpoch } = this.#identity;
    const request = {
      topic,
      partition,
      records: records.map((one) => one.message),
      acks: Acks.ALL,
      producerId,
      producerEpoch,
      baseSequence: this.#sequence,
    };
    try {
      const response = await cluster.brokers.request(
        cluster.leader(topic, partition),
        signal,
        ({ broker }, options) => broker.publish(request, options),
        records.reduce((sum, one) => sum + one.bytes, 0),
      );
      return response.records;
    } catch (caught) {
      const { reason, message, indeterminate } = asError(caught);
      if (reason === "DUPLICATE_SEQUENCE") return [];
      this.#unsure ||= indeterminate || signal.aborted;
      const forgotten = reason === "UNKNOWN_PRODUCER" || reason === "OUT_OF_ORDER_SEQUENCE";
      if (!forgotten) throw caught;
      if (this.#unsure) {
        // Under another epoch a batch that may be stored could be stored twice. But a restored log
        // that rejects the sequence does not hold the batch, whatever the old log did.
        await cluster.history.check(signal);
        if (!this.#predatesRestore) throw caught;
        this.#unsure = false;
      }
      this.#endEpoch();
      throw new MillstreamError(reason, message, { retriable: true });
    }
  }

  async #recover(error: MillstreamError, signal: AbortSignal): Promise<void> {
    if (error.reason === "UNKNOWN_TOPIC" || error.reason === "UNKNOWN_PARTITION") {
      // That broker may lag. If the quorum says the same, waiting is of no use.
      const topic = await this.cluster.lookUp(this.topic, signal).catch((caught) => {
        if (asError(caught).reason === "UNKNOWN_TOPIC") throw caught;
      });
      if (topic) checkPartition(topic, this.partition);
    } else {
      this.cluster.refresh(this.topic);
    }
    this.cluster.warnings.retrying("send records", error);
  }

  get #predatesRestore(): boolean {
    return this.#identity !== undefined && this.#identity.restores < this.cluster.history.restores;
  }

  #endEpoch(): void {
    if (this.#identity) this.identities.retire(this.#identity);
    this.#identity = undefined;
    this.#sequence = 0;
  }
}
