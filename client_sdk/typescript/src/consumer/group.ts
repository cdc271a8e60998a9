/** Keeps a consumer in its group for as long as it polls, and commits for it regularly. */

import { asError } from "../client/error.js";
import { pause } from "../client/waiting.js";
import type { Assignment } from "./assignment.js";
import { Commits } from "./commits.js";
import { Member } from "./member.js";

const TICK_MS = 100;

export class Group {
  readonly commits: Commits;
  readonly #timer = setInterval(() => this.tick(), TICK_MS);
  #member: Member;
  // Infinity while a poll waits.
  #polledAtMs = performance.now();

  constructor(
    private readonly assignment: Assignment,
    closing: AbortSignal,
  ) {
    this.#member = new Member(assignment);
    this.commits = new Commits(assignment, () => this.#member);
    if (assignment.settings.enableAutoCommit) void this.#commitRegularly(closing);
  }

  pollBegan(): void {
    this.tick();
    this.#polledAtMs = Infinity;
    if (this.#member.left) this.#member = new Member(this.assignment);
  }

  pollEnded(): void {
    this.#polledAtMs = performance.now();
  }

  tick(): void {
    const { settings, cluster } = this.assignment;
    if (!this.#member.left && performance.now() - this.#polledAtMs > settings.maxPollIntervalMs) {
      cluster.warnings.tell(
        `no poll for ${settings.maxPollIntervalMs} ms (max.poll.interval.ms), so the consumer leaves ` +
          "its group until the next poll, and uncommitted records will be delivered again: " +
          "poll more often or raise maxPollIntervalMs",
      );
      this.assignment.loseAll();
      void this.#member.leave({ pollIntervalExceeded: true });
    }
    this.#member.tick();
  }

  expire(why: string): void {
    this.#member.expire(why);
  }

  close(): Promise<void> {
    clearInterval(this.#timer);
    return this.#member.leave();
  }

  async #commitRegularly(closing: AbortSignal): Promise<void> {
    const { assignment } = this;
    for (;;) {
      await pause(assignment.settings.autoCommitIntervalMs, closing);
      if (closing.aborted) return;
      // Hooks have the last word on partitions that come or go.
      const steady = assignment.readers.filter(
        (one) => !assignment.fresh.has(one) && !assignment.revoked.includes(one),
      );
      await this.commits.add(steady, "processed").catch((caught) => {
        if (!closing.aborted) assignment.cluster.warnings.retrying("commit", asError(caught));
      });
    }
  }
}
