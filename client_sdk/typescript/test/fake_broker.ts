/** A broker and coordinator with one topic, which a test can make misbehave. */

import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { PassThrough } from "node:stream";
import type { TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Consumer, type ConsumerOptions, Producer, type ProducerOptions } from "@millstream/client";
import {
  BrokerService,
  type PublishRequest,
  type SubscribeRequest,
} from "@millstream/client/v1/broker_service_pb";
import { ErrorReason, RetryAdvice } from "@millstream/client/v1/errors_pb";
import {
  GroupCoordinatorService,
  type SessionRequest,
} from "@millstream/client/v1/group_coordinator_service_pb";
import { MetadataService, NodeRole } from "@millstream/client/v1/metadata_service_pb";

export const topic = "events";

export async function eventually(condition: () => unknown): Promise<void> {
  while (!(await condition())) await setTimeout(5);
}

export function refusal(
  reason: string,
  retry = "NEVER",
  metadata: Record<string, string> = {},
): ConnectError {
  const type = WireType.LengthDelimited;
  const info = new BinaryWriter().tag(1, type).string(reason).tag(2, type).string("millstream.dev");
  for (const [key, value] of Object.entries({ retry, ...metadata })) {
    info.tag(3, type).fork().tag(1, type).string(key).tag(2, type).string(value).join();
  }
  const error = new ConnectError("refused", Code.FailedPrecondition);
  error.details.push({ type: "google.rpc.ErrorInfo", value: info.finish() });
  return error;
}

export class FakeBroker {
  topicId = new Uint8Array(16);
  partitions = 1;
  keyPartitioner = 1;
  firstEpoch = 0;
  /** What every partition holds for readers. */
  values = ["a", "b", "c"];
  logStart = 0n;
  committed: bigint | undefined;
  /** The coordinator rejects commits with this reason. */
  commitError: ErrorReason | undefined;
  /** The host and port of the broker in the metadata. Undefined: it lists no broker. */
  advertised: { host: string; port: number } | undefined;
  leaderless: number[] = [];
  /** The broker reports a restored cluster to a client with another value. */
  history = 1;
  /** True: the coordinator answers nothing. */
  silent = false;
  onPublish: (request: PublishRequest) => unknown = () => {};
  onSubscribe: (offset: bigint) => void = () => {};
  onWatch: () => void = () => {};
  onDescribe: () => unknown = () => {};
  /** What it throws ends the session. */
  onSession: (request: SessionRequest["kind"]) => void = () => {};
  /** The number of queries in each ListOffsets request. */
  readonly offsetQueries: number[] = [];
  readonly published: PublishRequest[] = [];
  /** What members said, in short. */
  readonly events: string[] = [];
  readonly warnings: string[] = [];
  readonly #clients: (Producer | Consumer)[] = [];
  readonly #server = createServer(
    { settings: { maxConcurrentStreams: 1_000 } },
    connectNodeAdapter({ routes: (router) => this.#route(router) }),
  );
  #session: PassThrough | undefined;
  #producerId = 0n;

  static async start(context: TestContext, host = "127.0.0.1"): Promise<FakeBroker> {
    const fake = new FakeBroker();
    await once(fake.#server.listen(0, host), "listening");
    context.after(async () => {
      await Promise.allSettled(
        fake.#clients.map((one) => one.close({ signal: AbortSignal.abort() })),
      );
      fake.#server.close();
    });
    return fake;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  producer(options: ProducerOptions = {}): Producer {
    const producer = new Producer({ ...this.#options(), ...options });
    this.#clients.push(producer);
    return producer;
  }

  consumer(options: Partial<ConsumerOptions> = {}): Consumer {
    const consumer = new Consumer({
      ...this.#options(),
      topics: [topic],
      autoOffsetReset: options.groupId ? undefined : "earliest",
      autoCommitIntervalMs: 600_000,
      ...options,
    });
    this.#clients.push(consumer);
    return consumer;
  }

  endSession(): void {
    this.#session?.end();
  }

  assign(partitions: number[]): void {
    const value = { partitions: [{ topic, topicId: this.topicId, partitions }] };
    this.#session?.write({ kind: { case: "assignment", value } });
  }

  #options() {
    return {
      bootstrapServers: `127.0.0.1:${this.port}`,
      logger: { warn: (message: string) => this.warnings.push(message) },
    };
  }

  #route(router: ConnectRouter): void {
    router.service(MetadataService, {
      describeCluster: () => ({
        nodes: this.advertised && [{ nodeId: 1, roles: [NodeRole.BROKER], ...this.advertised }],
      }),
      watchCluster: ({ history }) => this.#watch(history),
      describeTopics: async () => {
        await this.onDescribe();
        const { topicId, keyPartitioner } = this;
        const partitions = Array.from({ length: this.partitions }, (_, partition) => ({
          partition,
          leaderId: this.leaderless.includes(partition) ? undefined : 1,
        }));
        return { topics: [{ name: topic, topicId, keyPartitioner, partitions }] };
      },
      allocateProducerId: () => ({
        producerId: ++this.#producerId,
        producerEpoch: this.firstEpoch,
      }),
    });
    router.service(BrokerService, {
      publish: async (request) => {
        this.published.push(request);
        await this.onPublish(request);
        return { records: request.records.map(() => ({ offset: 2n ** 60n })) };
      },
      listOffsets: ({ queries }) => {
        this.offsetQueries.push(queries.length);
        return {
          answers: queries.map(({ topicId, position }) =>
            Buffer.compare(topicId, this.topicId)
              ? { error: ErrorReason.UNKNOWN_TOPIC, retry: RetryAdvice.AFTER_REFRESH }
              : {
                  offset:
                    position?.kind.case === "latest" ? BigInt(this.values.length) : this.logStart,
                },
          ),
        };
      },
      subscribe: (request, { signal }) => this.#subscribe(request, signal),
    });
    router.service(GroupCoordinatorService, {
      fetchOffsets: () => ({
        offsets: this.committed === undefined ? [] : [{ offset: this.committed }],
      }),
      session: (requests) => {
        const answers = new PassThrough({ objectMode: true });
        answers.on("error", () => {});
        this.#session = answers;
        this.#coordinate(requests, answers).catch((error) => answers.destroy(error));
        return answers;
      },
    });
  }

  async *#watch([seen = this.history]: Uint8Array) {
    this.onWatch();
    yield { complete: true, history: Uint8Array.of(this.history), diverged: seen !== this.history };
  }

  async *#subscribe(request: SubscribeRequest, signal: AbortSignal) {
    const [partition] = request.partitions;
    const start = request.start?.kind.value as bigint;
    this.onSubscribe(start);
    if (Buffer.compare(request.topicId, this.topicId))
      throw refusal("UNKNOWN_TOPIC", "AFTER_REFRESH");
    if (start > this.values.length || start < this.logStart) throw refusal("OFFSET_OUT_OF_RANGE");
    const all = this.values.map((value, index) => ({
      partition,
      offset: BigInt(index),
      valueForm: { case: "valueText", value } as const,
    }));
    yield { records: all.slice(Number(start)) };
    await once(signal, "abort");
  }

  async #coordinate(requests: AsyncIterable<SessionRequest>, answers: PassThrough): Promise<void> {
    for await (const { correlationId, kind } of requests) {
      if (this.silent) continue;
      this.onSession(kind);
      const answer = (event: string, name: string, value = {}) => {
        this.events.push(event);
        answers.write({ correlationId, kind: { case: name, value } });
      };
      if (kind.case === "join") {
        answer("join", "joined", { memberId: "member" });
        this.assign([0]);
      } else if (kind.case === "heartbeat") {
        answer(kind.value.owned.length ? "owns" : "owns nothing", "heartbeatAck");
      } else if (kind.case === "commit" && this.commitError) {
        answer("rejected", "commitResult", { results: [{ error: this.commitError }] });
      } else if (kind.case === "commit") {
        this.committed = kind.value.offsets[0]?.offset;
        answer(`commit ${this.committed}`, "commitResult", { results: [{}] });
      } else {
        answer("leave", "left");
      }
    }
  }
}
