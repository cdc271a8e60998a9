/** Looks up a group's committed offsets by topic id. */

import { Batcher } from "../client/batcher.js";
import { ANY_BROKER } from "../client/brokers.js";
import type { Cluster } from "../client/cluster.js";
import { abortable } from "../client/waiting.js";
import type { FetchOffsetsResponse } from "../gen/millstream/v1/group_coordinator_service_pb.js";
import type { PartitionId } from "./record.js";

/** The next offset to read, and the leader epoch of the record before it. */
export interface Position {
  readonly offset: bigint;
  readonly leaderEpoch?: number;
}

export class GroupOffsets {
  readonly #batcher = new Batcher<number, FetchOffsetsResponse>();

  constructor(
    private readonly cluster: Cluster,
    private readonly groupId: string,
  ) {}

  /** One attempt. */
  async fetch(id: PartitionId, signal: AbortSignal): Promise<Position | undefined> {
    const { groupId } = this;
    const { brokers, closed } = this.cluster;
    const { topic, topicId } = id;
    const found = this.#batcher.add(topicId.join(), id.partition, (numbers) => {
      const partitions = [{ topic, topicId, partitions: [...new Set(numbers)] }];
      return brokers.request(ANY_BROKER, closed, ({ groups }, options) =>
        groups.fetchOffsets({ groupId, partitions, requireStable: true }, options),
      );
    });
    const [, { offsets }] = await abortable(found, signal);
    return offsets.find(({ partition }) => partition === id.partition);
  }
}
