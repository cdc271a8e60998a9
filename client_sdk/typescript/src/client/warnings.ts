/** Tells of trouble that a client deals with by itself. */

import type { MillstreamError } from "./error.js";
import type { Logger } from "./options.js";

const REPEAT_MS = 60_000;

export class Warnings {
  readonly #toldAtMs = new Map<string, number>();

  constructor(private readonly logger: Logger) {}

  tell(message: string): void {
    try {
      this.logger.warn(`millstream: ${message}`);
    } catch {
      // A broken logger must not stop deliveries or heartbeats.
    }
  }

  /** Logs at once, and then at most once a minute for the same key. */
  recurring(key: string, message: string): void {
    if (performance.now() - (this.#toldAtMs.get(key) ?? -Infinity) < REPEAT_MS) return;
    this.#toldAtMs.set(key, performance.now());
    this.tell(message);
  }

  retrying(activity: string, { reason, message }: MillstreamError): void {
    this.recurring(`${activity} ${reason}`, `cannot ${activity}, retrying: ${message} (${reason})`);
  }
}
