/** What a client knows about topics and their leaders. */

import type { Topic } from "../gen/millstream/v1/metadata_service_pb.js";
import { ANY_BROKER, Brokers } from "./brokers.js";
import { MillstreamError } from "./error.js";
import { History, RESTORED } from "./history.js";
import { LogOffsets } from "./log_offsets.js";
import type { ClientSettings } from "./options.js";
import { abortable } from "./waiting.js";
import { Warnings } from "./warnings.js";

/** How often a topic in use is looked up, to find new partitions and leaders. */
export const REFRESH_MS = 5_000;

export class Cluster {
  readonly brokers: Brokers;
  readonly warnings: Warnings;
  readonly history: History;
  readonly offsets: LogOffsets = new LogOffsets(this);
  readonly #closing = new AbortController();
  /** Aborted when the client has ended. */
  readonly closed: AbortSignal = this.#closing.signal;
  readonly #topics = new Map<string, Topic>();
  readonly #lookups = new Map<string, Promise<Topic>>();

  constructor(
    settings: ClientSettings,
    private readonly policy: { createMissing: boolean },
    onRestore = () => {},
  ) {
    this.brokers = new Brokers(settings);
    this.warnings = new Warnings(settings.logger);
    this.history = new History(this.brokers, this.closed, () => {
      this.warnings.tell(`${RESTORED}; the client drops its metadata and positions`);
      this.#topics.clear();
      onRestore();
    });
  }

  /** The topic as it was last seen. */
  known(name: string): Topic | undefined {
    return this.#topics.get(name);
  }

  leader(name: string, partition: number): number | undefined {
    return this.known(name)?.partitions[partition]?.leaderId;
  }

  /** One attempt, shared by all who ask meanwhile. */
  lookUp(name: string, signal: AbortSignal): Promise<Topic> {
    const lookup =
      this.#lookups.get(name) ?? this.#describe(name).finally(() => this.#lookups.delete(name));
    this.#lookups.set(name, lookup);
    return abortable(lookup, signal);
  }

  /** Looks up in the background. If that fails, what is known is still the best guess. */
  refresh(name: string): void {
    this.lookUp(name, this.closed).catch(() => {});
  }

  close(): void {
    this.#closing.abort(new MillstreamError("CLOSED", "the client was closed"));
    this.brokers.close();
  }

  async #describe(name: string): Promise<Topic> {
    await this.history.check(this.closed);
    return this.brokers.request(ANY_BROKER, this.closed, async ({ metadata }, options) => {
      this.brokers.learn((await metadata.describeCluster({}, options)).nodes);
      // A broker that lags could deny a new topic, or bring a deleted one back.
      const consistency = { demand: { case: "linearizable", value: true } } as const;
      const request = { names: [name], consistency, ...this.policy };
      const [topic] = (await metadata.describeTopics(request, options)).topics;
      if (!topic) throw new MillstreamError("INTERNAL", `the response omits topic ${name}`);
      this.#topics.set(name, topic);
      return topic;
    });
  }
}
