/** Looks up the start and end offsets of logs by topic id. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import type {
  ListOffsetsResponse,
  OffsetQuerySchema,
} from "../gen/millstream/v1/broker_service_pb.js";
import { Batcher } from "./batcher.js";
import type { Cluster } from "./cluster.js";
import { MillstreamError } from "./error.js";
import { resultError } from "./status.js";
import { abortable } from "./waiting.js";

export class LogOffsets {
  readonly #batcher = new Batcher<
    MessageInitShape<typeof OffsetQuerySchema>,
    ListOffsetsResponse
  >();

  constructor(private readonly cluster: Cluster) {}

  /** One attempt. Fails with UNKNOWN_TOPIC if the leader does not know the topic id. */
  async find(
    id: { topic: string; topicId: Uint8Array; partition: number },
    end: "earliest" | "latest",
    signal: AbortSignal,
  ): Promise<bigint> {
    const { brokers, closed } = this.cluster;
    const leader = this.cluster.leader(id.topic, id.partition);
    const query = { ...id, position: { kind: { case: end, value: true } } };
    // By topic too, because a denial fails the whole request.
    const found = this.#batcher.add(`${id.topic} ${leader}`, query, (queries) =>
      brokers.request(leader, closed, ({ broker }, options) =>
        broker.listOffsets({ queries }, options),
      ),
    );
    const [index, { answers }] = await abortable(found, signal);
    const answer = answers[index];
    if (answer?.error) throw resultError(answer);
    if (answer?.offset !== undefined) return answer.offset;
    const message = `the response omits the offset of ${id.topic}-${id.partition}`;
    throw new MillstreamError("INTERNAL", message);
  }
}
