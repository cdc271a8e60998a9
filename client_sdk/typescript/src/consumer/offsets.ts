/** Asks for offsets by topic id, one attempt each. */

import { ANY_BROKER } from "../client/brokers.js";
import type { Cluster } from "../client/cluster.js";
import { MillstreamError } from "../client/error.js";
import { resultError } from "../client/status.js";
import { nameOf, type PartitionId } from "./record.js";

/** The next offset to read, and the leader epoch of the record before it. */
export interface Position {
  readonly offset: bigint;
  readonly leaderEpoch?: number;
}

/** The start or end of a log. Fails with UNKNOWN_TOPIC if its leader does not know the id. */
export async function listOffset(
  cluster: Cluster,
  id: PartitionId,
  end: "earliest" | "latest",
  signal: AbortSignal,
): Promise<bigint> {
  const queries = [{ ...id, position: { kind: { case: end, value: true } } }];
  const { answers } = await cluster.brokers.request(
    cluster.leader(id.topic, id.partition),
    signal,
    ({ broker }, options) => broker.listOffsets({ queries }, options),
  );
  const [answer] = answers;
  if (answer?.error) throw resultError(answer);
  if (answer?.offset === undefined)
    throw new MillstreamError("INTERNAL", `the response omits the offset of ${nameOf(id)}`);
  return answer.offset;
}

export async function fetchCommitted(
  cluster: Cluster,
  groupId: string,
  { topic, topicId, partition }: PartitionId,
  signal: AbortSignal,
): Promise<Position | undefined> {
  const partitions = [{ topic, topicId, partitions: [partition] }];
  const { offsets } = await cluster.brokers.request(ANY_BROKER, signal, ({ groups }, options) =>
    groups.fetchOffsets({ groupId, partitions, requireStable: true }, options),
  );
  return offsets[0];
}
