/** Decides when to ping a broker, and when a silent connection is dead. */

import type { ClientSettings } from "./options.js";

// The slowest upload, 8 kB/s, that does not count as a failure.
const UPLOAD_BYTES_PER_MS_MIN = 8;
// A broker sends a window update whenever it has received this much of a request.
const UNCONFIRMED_BYTES_MAX = 256 * 1024;

/** The time that these bytes may take to reach the broker. */
export function uploadMs(bytes: number): number {
  return Math.floor(bytes / UPLOAD_BYTES_PER_MS_MIN);
}

export class Keepalive {
  #bytesRead = 0;
  #silentMs = 0;
  // How long the connection may be silent while a ping is in flight.
  #pingTimeoutMs: number | undefined;

  constructor(
    private readonly settings: Pick<ClientSettings, "keepaliveTimeMs" | "keepaliveTimeoutMs">,
  ) {}

  /**
   * Lets time pass. `bytesRead` is the socket's total: any byte shows that the broker is alive.
   * `uploadBytes` were written for calls that have no response yet.
   */
  advance(elapsedMs: number, bytesRead: number, uploadBytes: number): "ping" | "dead" | undefined {
    this.#silentMs = bytesRead === this.#bytesRead ? this.#silentMs + elapsedMs : 0;
    this.#bytesRead = bytesRead;
    if (this.#pingTimeoutMs !== undefined) {
      return this.#silentMs >= this.#pingTimeoutMs ? "dead" : undefined;
    }
    if (this.#silentMs < this.settings.keepaliveTimeMs) return undefined;
    this.#silentMs = 0;
    // The ping queues behind the records that were written before it.
    const queuedMs = uploadMs(Math.min(uploadBytes, UNCONFIRMED_BYTES_MAX));
    this.#pingTimeoutMs = this.settings.keepaliveTimeoutMs + queuedMs;
    return "ping";
  }

  /** Counts a time without calls as silence, so that the first call after it is checked at once. */
  resume(idleMs: number): void {
    if (this.#pingTimeoutMs === undefined) this.#silentMs += idleMs;
  }

  acknowledged(): void {
    this.#pingTimeoutMs = undefined;
  }
}
