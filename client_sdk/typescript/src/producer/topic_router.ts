/** Passes the records of one topic to their partitions, in order, once those are known. */

import { type Cluster, REFRESH_MS } from "../client/cluster.js";
import { withFate } from "../client/error.js";
import { retry } from "../client/retry.js";
import { within } from "../client/waiting.js";
import type { Topic } from "../gen/millstream/v1/metadata_service_pb.js";
import type { Delivery } from "./delivery.js";
import type { Identities } from "./identity.js";
import type { ProducerSettings } from "./options.js";
import { PartitionQueue } from "./partition_queue.js";
import { Partitioner } from "./partitioner.js";
import { type Placement, Publisher } from "./publisher.js";

// After such a rest the number of partitions is too old to place a key by.
const STALE_MS = 30_000;
// After a shorter rest, records wait only this long for a look-up: brokers accept them without a quorum.
const PATIENCE_MS = 1_000;

export class TopicRouter implements Placement {
  topicId: Uint8Array = new Uint8Array();
  readonly #queues = new Map<number, PartitionQueue>();
  readonly #partitioner: Partitioner;
  // The records that wait for a look-up, and whether they were flushed meanwhile.
  #waiting: Delivery[] = [];
  #hurried = false;
  // The waiting records that a queue has returned. They come before the others.
  readonly #returned = new WeakSet<Delivery>();
  #routing = false;
  #askedAtMs = -Infinity;

  constructor(
    private readonly settings: ProducerSettings,
    private readonly cluster: Cluster,
    private readonly identities: Identities,
    private readonly name: string,
  ) {
    this.#partitioner = new Partitioner(
      settings.partitioner,
      (one) => this.#queues.get(one)?.idle ?? true,
    );
  }

  get outdated(): boolean {
    const topic = this.cluster.known(this.name);
    return topic !== undefined && Buffer.compare(topic.topicId, this.topicId) !== 0;
  }

  add(delivery: Delivery): void {
    const topic = this.cluster.known(this.name);
    const ageMs = delivery.createdMs - this.#askedAtMs;
    const { key, partition } = delivery.record;
    delivery.hashedFromCache = !!topic && !!key && partition === undefined;
    if (
      this.#routing ||
      this.outdated ||
      ageMs > REFRESH_MS ||
      !topic?.partitions[partition ?? 0]
    ) {
      this.#waiting.push(delivery);
      void this.#routeWaiting();
      return;
    }
    // Early and in the background, so that a busy producer never waits.
    if (ageMs > REFRESH_MS / 2) {
      this.#askedAtMs = delivery.createdMs;
      this.cluster.refresh(this.name);
    }
    this.#route(topic, delivery);
  }

  /** Ends the lingering of what is here now. */
  hurry(): void {
    this.#hurried = this.#routing;
    for (const queue of this.#queues.values()) queue.hurry();
  }

  async #routeWaiting(): Promise<void> {
    if (this.#routing) return;
    this.#routing = true;
    const { deliveryTimeoutMs } = this.settings;
    for (let oldest = this.#waiting[0]; oldest; oldest = this.#waiting[0]) {
      try {
        const topic = await this.#lookUp(oldest);
        this.#askedAtMs = performance.now();
        await this.#follow(topic);
        for (const one of this.#waiting.splice(0)) this.#route(topic, one);
      } catch (caught) {
        const error = withFate(caught, false);
        // Records of about the same age expire together, as those of a batch do.
        const untilMs =
          error.reason === "TIMED_OUT" ? oldest.createdMs + deliveryTimeoutMs / 10 : Infinity;
        for (const one of this.#waiting) if (one.createdMs <= untilMs) one.fail(error);
        this.#waiting = this.#waiting.filter((one) => one.createdMs > untilMs);
      }
    }
    this.#routing = false;
    if (this.#hurried) this.hurry();
  }

  /** Takes back the records that were queued for an earlier topic, so that keys keep their order. */
  async #follow({ topicId }: Topic): Promise<void> {
    if (Buffer.compare(topicId, this.topicId) === 0) return;
    await Promise.all(this.#queues.values().map((queue) => queue.drain()));
    this.topicId = topicId;
  }

  readonly #takeBack = (deliveries: Delivery[]): void => {
    const end = this.#waiting.findLastIndex((one) => this.#returned.has(one)) + 1;
    this.#waiting.splice(end, 0, ...deliveries);
    for (const one of deliveries) this.#returned.add(one);
    this.#hurried = true;
    void this.#routeWaiting();
  };

  async #lookUp({ createdMs }: Delivery): Promise<Topic> {
    const { cluster, name, settings } = this;
    const late = `topic ${name} could not be looked up within deliveryTimeoutMs`;
    if (createdMs - this.#askedAtMs <= STALE_MS) {
      const attempt = (signal: AbortSignal) => cluster.lookUp(name, signal);
      const patienceMs = Math.min(PATIENCE_MS, settings.deliveryTimeoutMs / 10);
      await within(patienceMs, late, cluster.closed, attempt).catch(() => {});
      const topic = cluster.known(name);
      if (topic && this.#waiting.every((one) => topic.partitions[one.record.partition ?? 0]))
        return topic;
    }
    const timeoutMs = createdMs + settings.deliveryTimeoutMs - performance.now();
    return within(timeoutMs, late, cluster.closed, (signal) =>
      retry(
        signal,
        () => cluster.lookUp(name, signal),
        (error) => {
          if (error.reason === "UNKNOWN_TOPIC") throw error;
          cluster.warnings.retrying("send records", error);
        },
      ),
    );
  }

  #route(topic: Topic, delivery: Delivery): void {
    try {
      this.#queue(this.#partitioner.choose(topic, delivery.record)).add(delivery);
    } catch (caught) {
      delivery.fail(caught);
    }
  }

  #queue(partition: number): PartitionQueue {
    let queue = this.#queues.get(partition);
    if (!queue) {
      const publisher = new Publisher(this.cluster, this.identities, this.name, partition, this);
      queue = new PartitionQueue(this.settings, publisher, this.cluster.closed, this.#takeBack);
      this.#queues.set(partition, queue);
    }
    return queue;
  }
}
