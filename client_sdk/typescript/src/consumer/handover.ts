/** Tells the application of partitions that come and go, and commits before it releases one. */

import { AsyncLocalStorage } from "node:async_hooks";
import { asError, MillstreamError } from "../client/error.js";
import type { Assignment } from "./assignment.js";
import type { Group } from "./group.js";
import type { Reader } from "./reader.js";
import type { TopicPartition } from "./record.js";

export function partitionsOf(readers: Reader[]): TopicPartition[] {
  return readers
    .map(({ id }) => ({ topic: id.topic, partition: id.partition }))
    .sort((one, other) => one.topic.localeCompare(other.topic) || one.partition - other.partition);
}

// Identifies the call of a hook from which the running code descends.
const hookCall = new AsyncLocalStorage<symbol>();

export class Handover {
  #hookCall: symbol | undefined;
  // It outlives a poll that times out or is aborted.
  #running: Promise<void> | undefined;
  #failure: MillstreamError | undefined;

  constructor(
    private readonly assignment: Assignment,
    private readonly group: Group | undefined,
  ) {}

  /** False for code that runs beside a hook, and for a timer that a finished hook has started. */
  get calledByHook(): boolean {
    return this.#hookCall !== undefined && hookCall.getStore() === this.#hookCall;
  }

  /** Starts what is due, while no record is in use. True if records may be handed out. */
  advance(): boolean {
    if (this.#running) return false;
    this.#throwFailure();
    const { lost, revoked, fresh, changed } = this.assignment;
    if (!lost.length && !revoked.length && !fresh.size) return true;
    this.#running = this.#step().finally(() => {
      this.#running = undefined;
      changed.notify();
    });
    return false;
  }

  /** Prepares the release of all partitions. */
  async finish(): Promise<void> {
    await this.#running;
    this.group?.tick();
    await this.#call("onLost", this.assignment.lost.splice(0));
    await this.#revoke(this.assignment.readers);
    this.#throwFailure();
  }

  async #step(): Promise<void> {
    const { lost, revoked, fresh, cluster } = this.assignment;
    if (lost.length) {
      await this.#call("onLost", lost.splice(0));
    } else if (revoked.length) {
      await this.#revoke(revoked).catch((caught) => {
        const { message } = asError(caught);
        cluster.warnings.tell(`partitions are released without a commit: ${message}`);
      });
      this.assignment.release(revoked);
      this.group?.tick();
    } else {
      const readers = [...fresh];
      fresh.clear();
      await this.#call("onAssign", readers);
    }
  }

  async #revoke(readers: Reader[]): Promise<void> {
    const { fresh, settings } = this.assignment;
    const announced = readers.filter((one) => !fresh.has(one));
    // A hook that failed may have left work undone.
    if ((await this.#call("onRevoke", announced)) && settings.enableAutoCommit) {
      await this.group?.commits.addProcessed(readers);
    }
    await this.group?.commits.settled;
  }

  /** True unless the hook threw. */
  async #call(hook: "onAssign" | "onRevoke" | "onLost", readers: Reader[]): Promise<boolean> {
    const callback = this.assignment.settings[hook];
    if (!callback || !readers.length) return true;
    this.#hookCall = Symbol(hook);
    try {
      await hookCall.run(this.#hookCall, callback, partitionsOf(readers));
      return true;
    } catch (cause) {
      this.#failure ??= new MillstreamError("HOOK_FAILED", `${hook} threw ${cause}`, { cause });
      return false;
    } finally {
      this.#hookCall = undefined;
    }
  }

  #throwFailure(): void {
    const failure = this.#failure;
    this.#failure = undefined;
    if (failure) throw failure;
  }
}
