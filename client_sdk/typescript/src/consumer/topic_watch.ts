/** Follows the consumer's topics. Without a group, all their partitions are its assignment. */

import { REFRESH_MS } from "../client/cluster.js";
import { asError } from "../client/error.js";
import { backoffMs, isTransient } from "../client/retry.js";
import { pause } from "../client/waiting.js";
import type { Topic } from "../gen/millstream/v1/metadata_service_pb.js";
import type { Assignment } from "./assignment.js";
import { DENIAL_PAUSE_MS, isDenial } from "./denials.js";
import { type PartitionId, sameTopic } from "./record.js";

export class TopicWatch {
  // By name, as first and as last seen. Undefined: it did not exist.
  readonly #first = new Map<string, Topic | undefined>();
  readonly #last = new Map<string, Topic | undefined>();

  constructor(
    private readonly assignment: Assignment,
    private readonly signal: AbortSignal,
  ) {
    for (const name of assignment.settings.topics) void this.#follow(name);
  }

  /** True once every topic has been found, or found missing. */
  get complete(): boolean {
    return this.#first.size === this.assignment.settings.topics.length;
  }

  async #follow(name: string): Promise<void> {
    const { assignment, signal } = this;
    let failures = 0;
    while (!signal.aborted) {
      try {
        const topic = await assignment.cluster.lookUp(name, signal);
        if (signal.aborted) return;
        failures = 0;
        this.#update(name, topic);
        await assignment.doubted.wait(signal, REFRESH_MS);
      } catch (caught) {
        if (signal.aborted) return;
        const error = asError(caught);
        if (isDenial(error)) {
          // The topic may still exist, so its readers keep their positions until a grant.
          // A member learns of denials from its coordinator.
          if (!assignment.settings.groupId) assignment.denials.report(error);
          await pause(DENIAL_PAUSE_MS, signal);
          continue;
        }
        if (!isTransient(error)) return assignment.fail(error);
        const missing = error.reason === "UNKNOWN_TOPIC";
        if (missing) this.#update(name, undefined);
        assignment.cluster.warnings.retrying(missing ? `read ${name}` : "read records", error);
        await pause(backoffMs(failures++, error), signal);
      }
    }
  }

  #update(name: string, topic: Topic | undefined): void {
    const { assignment } = this;
    const before = this.#last.get(name);
    if (before && !(topic && sameTopic(before, topic))) {
      assignment.cluster.warnings.tell(
        `topic ${name} was deleted; if it is recreated, it is read from the start`,
      );
    }
    if (!this.#first.has(name)) this.#first.set(name, topic);
    this.#last.set(name, topic);
    for (const reader of assignment.readers) reader.followLeader();
    if (assignment.settings.groupId) return;
    const target = [...this.#last.values()].flatMap(
      (one) =>
        one?.partitions.map(({ partition }) => ({
          topic: one.name,
          topicId: one.topicId,
          partition,
        })) ?? [],
    );
    assignment.setTarget(target, (id) => (this.#cameLater(id) ? "earliest" : undefined));
  }

  /** All records of such a partition are newer than the consumer, so none may be skipped. */
  #cameLater(id: PartitionId): boolean {
    const first = this.#first.get(id.topic);
    return !first || !sameTopic(first, id) || id.partition >= first.partitions.length;
  }
}
