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
import { Publisher } from "./publisher.js";

// After such a rest the number of partitions is too old to place a key by.
const STALE_MS = 30_000;

export class TopicRouter {
  readonly #queues = new Map<number, PartitionQueue>();
  readonly #partitioner: Partitioner;
  // The records that wait for a look-up, and whether they were flushed meanwhile.
  #waiting: Delivery[] = [];
  #hurried = false;
  #askedAtMs = -Infinity;

  constructor(
    private readonly settings: ProducerSettings,
    private readonly cluster: Cluster,
    private readonly identities: Identities,
    private readonly name: string,
  ) {
    this.#partitioner = new Partitioner(settings.batchSize);
  }

  add(delivery: Delivery): void {
    const topic = this.cluster.known(this.name);
    const ageMs = delivery.createdMs - this.#askedAtMs;
    if (
      this.#waiting.length ||
      ageMs > STALE_MS ||
      !topic?.partitions[delivery.record.partition ?? 0]
    ) {
      if (this.#waiting.push(delivery) === 1) void this.#routeWaiting();
      return;
    }
    if (ageMs > REFRESH_MS) {
      this.#askedAtMs = delivery.createdMs;
      this.cluster.refresh(this.name);
    }
    this.#route(topic, delivery);
  }

  /** Ends the lingering of what is here now. */
  hurry(): void {
    this.#hurried = this.#waiting.length > 0;
    for (const queue of this.#queues.values()) queue.hurry();
  }

  async #routeWaiting(): Promise<void> {
    const { deliveryTimeoutMs } = this.settings;
    for (let oldest = this.#waiting[0]; oldest; oldest = this.#waiting[0]) {
      try {
        const topic = await this.#lookUp(oldest.createdMs + deliveryTimeoutMs - performance.now());
        this.#askedAtMs = performance.now();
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
    if (this.#hurried) this.hurry();
  }

  #lookUp(timeoutMs: number): Promise<Topic> {
    const { cluster, name } = this;
    const late = `topic ${name} could not be looked up within deliveryTimeoutMs`;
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
      const publisher = new Publisher(this.cluster, this.identities, this.name, partition);
      queue = new PartitionQueue(this.settings, publisher, this.cluster.closed);
      this.#queues.set(partition, queue);
    }
    return queue;
  }
}
