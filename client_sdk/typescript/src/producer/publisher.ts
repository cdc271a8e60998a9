/** Stores the batches of one partition exactly once: sequences, retries and new epochs. */

import type { Cluster } from "../client/cluster.js";
import { asError, MillstreamError, RejectedRecords, withFate } from "../client/error.js";
import { RESTORED } from "../client/history.js";
import { isTransient, retry } from "../client/retry.js";
import { Acks, type PublishedRecord } from "../gen/millstream/v1/broker_service_pb.js";
import type { Delivery } from "./delivery.js";
import type { Identities, Identity } from "./identity.js";
import { checkPartition } from "./partitioner.js";

const SEQUENCE_MODULUS = 2 ** 31;
const SIGNS_OF_RECREATION = new Set(["UNKNOWN_TOPIC", "UNKNOWN_PARTITION", "UNKNOWN_PRODUCER"]);

/** The topic for which the records' partition was chosen is gone, and they are not stored. */
export class TopicRecreated extends MillstreamError {
  constructor(topic: string) {
    super("UNKNOWN_TOPIC", `topic ${topic} was recreated`);
  }
}

/** The topic for which the partitions of all queued records were chosen. */
export interface Placement {
  readonly topicId: Uint8Array;
  /** True if the topic is known to have been recreated since. */
  readonly outdated: boolean;
}

export class Publisher {
  #identity: Identity | undefined;
  #sequence = 0;
  // True if an attempt may have stored the batch under way.
  #unsure = false;
  #topicChecked = false;

  constructor(
    private readonly cluster: Cluster,
    private readonly identities: Identities,
    private readonly topic: string,
    readonly partition: number,
    private readonly placement: Placement,
  ) {}

  /** One at a time: unary calls can overtake each other. Empty if the offsets are not known. */
  async publish(batch: Delivery[], signal: AbortSignal): Promise<PublishedRecord[]> {
    const { restores } = this.cluster.history;
    this.#unsure = false;
    try {
      const stored = await retry(
        signal,
        () => this.#attempt(batch, signal),
        (error) => this.#recover(error, signal),
      );
      this.#sequence = (this.#sequence + batch.length) % SEQUENCE_MODULUS;
      return stored;
    } catch (caught) {
      // Under the same numbers the next batch could be taken for a repeat of this one.
      this.#endEpoch();
      // The leader has expected this sequence number, so no earlier attempt has stored the batch.
      if (caught instanceof RejectedRecords) throw caught;
      if (caught instanceof TopicRecreated) throw caught;
      const error = withFate(caught, this.#unsure);
      if (restores === this.cluster.history.restores) throw error;
      throw new MillstreamError(error.reason, `${RESTORED}: ${error.message}`, error);
    }
  }

  async #attempt(batch: Delivery[], signal: AbortSignal): Promise<PublishedRecord[]> {
    const { cluster, topic, partition } = this;
    if (!this.#unsure) {
      if (this.placement.outdated) throw new TopicRecreated(topic);
      if (this.#predatesRestore) this.#endEpoch();
      const mustCheck = !this.#topicChecked || this.#sequence === 0;
      if (mustCheck && batch.some((one) => one.hashedFromCache)) {
        await this.#checkTopicId(signal);
      }
    }
    this.#identity ??= await this.identities.current(signal);
    const { producerId, producerEpoch } = this.#identity;
    const request = {
      topic,
      partition,
      records: batch.map((one) => one.record.message),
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
        batch.reduce((sum, one) => sum + one.record.bytes, 0),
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

  /**
   * Publish names no topic id. A recreated topic, whose keys may belong in other partitions,
   * rejects every sequence number except the first, so later batches need this check only once.
   */
  async #checkTopicId(signal: AbortSignal): Promise<void> {
    const { cluster, topic, partition } = this;
    try {
      const { topicId } = this.placement;
      await cluster.offsets.find({ topic, topicId, partition }, "earliest", signal);
    } catch (caught) {
      // Publish reports a permanent failure, such as a denial, in its own words.
      if (isTransient(asError(caught))) throw caught;
    }
    this.#topicChecked = true;
  }

  async #recover(error: MillstreamError, signal: AbortSignal): Promise<void> {
    if (SIGNS_OF_RECREATION.has(error.reason)) {
      // That broker may lag. If the quorum says the same, waiting is of no use.
      const topic = await this.cluster.lookUp(this.topic, signal).catch((caught) => {
        if (asError(caught).reason === "UNKNOWN_TOPIC") throw caught;
      });
      if (!this.#unsure && this.placement.outdated) return;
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
    this.#topicChecked = false;
  }
}
