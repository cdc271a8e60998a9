/**
 * Reports missing permissions and failed logins to the application.
 *
 * A denial does not stop a consumer. The denied request is retried, so that a grant or a new token
 * takes effect, and one poll throws the error after each attempt.
 */

import type { MillstreamError } from "../client/error.js";
import { isTransient } from "../client/retry.js";
import type { Condition } from "../client/waiting.js";

/** The pause before a denied request is retried. Brokers audit each denial. */
export const DENIAL_PAUSE_MS = 2_000;
// The partitions of a topic are denied one after another, and should cause one error.
const QUIET_MS = DENIAL_PAUSE_MS / 2;
// INVALID_CONFIG: the client does not send its credentials to a broker's address without TLS.
const REASONS = new Set(["PERMISSION_DENIED", "UNAUTHENTICATED", "INVALID_CONFIG"]);

/** True if the call needs a new permission or other credentials to succeed. */
export function isDenial(error: MillstreamError): boolean {
  return REASONS.has(error.reason) && !isTransient(error);
}

export class Denials {
  // Both by message, oldest first.
  readonly #pending = new Map<string, MillstreamError>();
  readonly #quietUntilMs = new Map<string, number>();

  constructor(private readonly changed: Condition) {}

  /** Queues an error for the next poll, unless the same error was queued a moment ago. */
  report(error: MillstreamError): void {
    const nowMs = performance.now();
    for (const [message, untilMs] of this.#quietUntilMs) {
      if (untilMs <= nowMs) this.#quietUntilMs.delete(message);
    }
    if (this.#quietUntilMs.has(error.message)) return;
    this.#quietUntilMs.set(error.message, nowMs + QUIET_MS);
    this.#pending.set(error.message, error);
    this.changed.notify();
  }

  /** Throws the oldest pending error, once. */
  throwNext(): void {
    for (const [message, error] of this.#pending) {
      this.#pending.delete(message);
      throw error;
    }
  }
}
