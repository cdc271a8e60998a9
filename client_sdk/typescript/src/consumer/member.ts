/** One membership in a group, from join to leave: heartbeats, assignments and the lease. */

import { asError, type MillstreamError } from "../client/error.js";
import { backoffMs, isTransient } from "../client/retry.js";
import { pause, within } from "../client/waiting.js";
import type {
  Joined,
  OffsetCommitResult,
} from "../gen/millstream/v1/group_coordinator_service_pb.js";
import type { Assignment } from "./assignment.js";
import { DENIAL_PAUSE_MS, isDenial } from "./denials.js";
import type { Position } from "./offsets.js";
import type { PartitionId } from "./record.js";
import { type Answer, SessionStream } from "./session_stream.js";

// Leaving only saves the others a wait for the session's end, so it is not worth much time.
const LEAVE_MS = 3_000;
// How long a forbidden topic stays out of the subscription.
const EXCLUSION_MS = 5_000;

export class Member {
  /** Why the last session was denied, until a join succeeds. */
  denial: MillstreamError | undefined;
  /** The denials of the topics that are left out of the subscription. */
  readonly excluded = new Map<string, MillstreamError>();
  readonly #gone = new AbortController();
  #stream = new SessionStream();
  #joined = false;
  #leaving: Promise<void> | undefined;
  #identity = { memberId: "", memberEpoch: 0 };
  #includeAtMs = 0;
  #failures = 0;
  #sessionTimeoutMs: number;
  #heartbeatIntervalMs = 0;
  #heartbeatAtMs = 0;
  #leaseEndMs = Infinity;
  // When the joins and heartbeats without an answer were sent, oldest first.
  #unansweredMs: number[] = [];
  #reportedVersion = 0;

  constructor(private readonly assignment: Assignment) {
    this.#sessionTimeoutMs = assignment.settings.sessionTimeoutMs;
    void this.#run();
  }

  get connected(): boolean {
    return this.#joined && !this.#stream.ended;
  }

  get left(): boolean {
    return this.#leaving !== undefined;
  }

  /** Does what is due. Also called before records are handed out, since timers can be late. */
  tick(): void {
    if (this.left) return;
    this.#checkLease();
    const nowMs = performance.now();
    if (this.#stream.ended) return;
    if (nowMs - (this.#unansweredMs[0] ?? nowMs) > this.#sessionTimeoutMs / 2) {
      this.#stream.end("the coordinator did not respond in time");
    } else if (
      this.#joined &&
      (nowMs >= this.#heartbeatAtMs || this.#reportedVersion !== this.assignment.version)
    ) {
      const include = this.excluded.size > 0 && nowMs >= this.#includeAtMs;
      if (include) this.excluded.clear();
      const value = { ...this.#report(), topics: include ? this.#subscription() : [] };
      this.#stream.send({ case: "heartbeat", value }, () => this.#renew());
    }
  }

  /** Drops all partitions without a commit, and joins again. */
  expire(why: string): void {
    if (this.left) return;
    this.#lose(why);
    this.#stream.end(why);
  }

  /** One attempt, while connected. */
  async commit(
    offsets: (PartitionId & Position & { rewind: boolean })[],
    signal: AbortSignal,
  ): Promise<OffsetCommitResult[]> {
    const value = { ...this.#identity, offsets };
    const answer = await this.#stream.ask({ case: "commit", value }, signal);
    return answer.case === "commitResult" ? answer.value.results : [];
  }

  /** From now on this member does not touch the assignment. Never throws. */
  leave(reason = { pollIntervalExceeded: false }): Promise<void> {
    const { cluster, changed } = this.assignment;
    this.#leaving ??= within(
      LEAVE_MS,
      "the coordinator did not respond to the leave request",
      cluster.closed,
      async (signal) => {
        // A join that is under way makes a member too.
        await changed.until(
          () => this.connected || (this.#stream.ended && !this.#identity.memberId),
          signal,
        );
        const { memberId } = this.#identity;
        await this.#stream.ask({ case: "leave", value: { memberId, ...reason } }, signal);
      },
    )
      .catch(() => {})
      .finally(() => {
        this.#gone.abort();
        this.#stream.end("the member left its group");
      });
    return this.#leaving;
  }

  async #run(): Promise<void> {
    const { cluster, changed } = this.assignment;
    while (!this.#gone.signal.aborted && !cluster.closed.aborted) {
      const error = await this.#attend();
      changed.notify();
      if (isDenial(error) && !this.left) {
        await this.#denied(error);
        continue;
      }
      const fenced = error.reason === "UNKNOWN_MEMBER" || error.reason === "FENCED_MEMBER_EPOCH";
      if (fenced || !isTransient(error)) {
        this.#identity = { memberId: "", memberEpoch: 0 };
        if (this.left) return;
        this.#lose(error.message);
        if (!fenced) return this.assignment.fail(error);
      } else if (!this.left) {
        cluster.warnings.retrying("reach the group coordinator", error);
      }
      await pause(backoffMs(this.#failures++, error), this.#gone.signal);
    }
  }

  /**
   * Waits until the next join is due. The member keeps its id, and its partitions until the lease
   * expires. If only one of its topics is forbidden, it joins at once without that topic.
   */
  async #denied(error: MillstreamError): Promise<void> {
    this.assignment.denials.report(error);
    const topics = this.#subscription();
    const topic = topics.find((name) => error.resourceType === "topic" && name === error.resource);
    if (topic && topics.length > 1) {
      this.excluded.set(topic, error);
      this.#includeAtMs = performance.now() + EXCLUSION_MS;
      return;
    }
    this.excluded.clear();
    this.denial = error;
    await pause(DENIAL_PAUSE_MS, this.#gone.signal);
  }

  #subscription(): string[] {
    return this.assignment.settings.topics.filter((name) => !this.excluded.has(name));
  }

  /** Runs one session stream, and returns why it ended. */
  async #attend(): Promise<MillstreamError> {
    const { brokers, history } = this.assignment.cluster;
    try {
      // A restored group may know this member, and would accept its offsets of the old logs.
      if (this.#identity.memberId) await history.check(this.#gone.signal);
    } catch (caught) {
      return asError(caught);
    }
    this.#join();
    return this.#stream.run(brokers, (message) => this.#receive(message));
  }

  #join(): void {
    const { groupId, clientId, sessionTimeoutMs, maxPollIntervalMs } = this.assignment.settings;
    this.#stream = new SessionStream();
    this.#joined = false;
    this.#unansweredMs = [];
    const value = {
      groupId,
      clientId,
      topics: this.#subscription(),
      sessionTimeoutMs,
      rebalanceTimeoutMs: maxPollIntervalMs,
      ...this.#report(),
    };
    this.#stream.send({ case: "join", value }, (answer) => {
      if (answer.case === "joined") this.#accept(answer.value);
    });
  }

  #accept({ memberId, memberEpoch, sessionTimeoutMs, heartbeatIntervalMs }: Joined): void {
    this.#identity = { memberId, memberEpoch };
    this.#sessionTimeoutMs = sessionTimeoutMs || this.#sessionTimeoutMs;
    this.#heartbeatIntervalMs = Math.min(
      heartbeatIntervalMs || Infinity,
      this.#sessionTimeoutMs / 3,
    );
    this.#joined = true;
    this.#failures = 0;
    this.denial = undefined;
    this.#renew();
    this.assignment.changed.notify();
  }

  // The epoch in a heartbeat's answer is not taken: its assignment may still be on the way.
  #receive(message: Answer): void {
    if (this.left) return;
    this.#checkLease();
    if (message.case !== "assignment" || !this.connected) return;
    this.#identity.memberEpoch = message.value.memberEpoch;
    this.assignment.setTarget(
      message.value.partitions.flatMap(({ topic, topicId, partitions }) =>
        partitions.map((partition) => ({ topic, topicId, partition })),
      ),
    );
    this.tick();
  }

  /** What a join or heartbeat says, which counts as sent from now. */
  #report() {
    this.#unansweredMs.push(performance.now());
    this.#heartbeatAtMs = performance.now() + this.#heartbeatIntervalMs;
    this.#reportedVersion = this.assignment.version;
    const byTopic = new Map<string, { topic: string; topicId: Uint8Array; partitions: number[] }>();
    for (const { id } of this.left ? [] : this.assignment.readers) {
      const key = id.topicId.join();
      const entry = byTopic.get(key) ?? { topic: id.topic, topicId: id.topicId, partitions: [] };
      entry.partitions.push(id.partition);
      byTopic.set(key, entry);
    }
    return { ...this.#identity, owned: [...byTopic.values()] };
  }

  // Counted from the send, so the member stops before the coordinator drops it (invariant 25).
  #renew(): void {
    const sentMs = this.#unansweredMs.shift();
    if (sentMs !== undefined) this.#leaseEndMs = sentMs + this.#sessionTimeoutMs;
  }

  #checkLease(): void {
    if (performance.now() < this.#leaseEndMs) return;
    this.expire("no heartbeat response arrived within sessionTimeoutMs");
  }

  #lose(why: string): void {
    const { assignment } = this;
    this.#leaseEndMs = Infinity;
    if (assignment.readers.length) assignment.cluster.warnings.tell(`partitions were lost: ${why}`);
    assignment.loseAll();
  }
}
