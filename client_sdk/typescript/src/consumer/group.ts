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
  // True from when `maxPollIntervalMs` has passed until the next poll.
  #overdue = false;

  constructor(
    private readonly assignment: Assignment,
    private readonly closing: AbortSignal,
  ) {
    this.#member = new Member(assignment);
    this.commits = new Commits(assignment, () => this.#member);
    if (assignment.settings.enableAutoCommit) void this.#commitRegularly();
  }

  pollBegan(): void {
    this.tick();
    this.#polledAtMs = Infinity;
    this.#overdue = false;
    if (this.#member.left) this.#member = new Member(this.assignment);
  }

  pollEnded(): void {
    this.#polledAtMs = performance.now();
  }

  tick(): void {
    const idleMs = performance.now() - this.#polledAtMs;
    if (!this.#overdue && idleMs > this.assignment.settings.maxPollIntervalMs) {
      void this.#commitAndLeave();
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

  /** A poll during the commit keeps the member in its group. */
  async #commitAndLeave(): Promise<void> {
    const { settings, cluster } = this.assignment;
    const polledAtMs = this.#polledAtMs;
    this.#overdue = true;
    if (settings.enableAutoCommit) void this.#commitProcessed();
    await this.commits.settled;
    if (this.#polledAtMs !== polledAtMs || this.#member.left) return;
    cluster.warnings.tell(
      `no poll for ${settings.maxPollIntervalMs} ms (max.poll.interval.ms), so the consumer leaves ` +
        "its group until the next poll, and uncommitted records will be delivered again: " +
        "poll more often or raise maxPollIntervalMs",
    );
    this.assignment.loseAll();
    await this.#member.leave({ pollIntervalExceeded: true });
  }

  async #commitRegularly(): Promise<void> {
    for (;;) {
      await pause(this.assignment.settings.autoCommitIntervalMs, this.closing);
      if (this.closing.aborted) return;
      await this.#commitProcessed();
    }
  }

  async #commitProcessed(): Promise<void> {
    const { readers, fresh, cluster } = this.assignment;
    // `onAssign` may still choose another start for a new partition.
    const announced = readers.filter((one) => !fresh.has(one));
    await this.commits.addProcessed(announced).catch((caught) => {
      if (!this.closing.aborted) cluster.warnings.retrying("commit", asError(caught));
    });
  }
}
