/** Finds out whether the cluster was restored from a backup or emptied while this client ran. */

import type { WatchClusterResponse } from "../gen/millstream/v1/metadata_service_pb.js";
import { ANY_BROKER, type Brokers } from "./brokers.js";
import { asError } from "./error.js";
import { isTransient } from "./retry.js";
import { abortable } from "./waiting.js";

export const RESTORED = "the cluster was restored from a backup or emptied";

export class History {
  /** How many restores have been found. */
  restores = 0;
  // The brokers' token for the newest metadata version that this client has seen.
  #token: Uint8Array = new Uint8Array();
  #version = 0n;
  #clusterId = "";
  #check: Promise<void> | undefined;

  constructor(
    private readonly brokers: Brokers,
    private readonly closed: AbortSignal,
    private readonly onRestore: () => void,
  ) {}

  /** Asks a broker once. Callers that overlap share the request. */
  check(signal: AbortSignal): Promise<void> {
    this.#check ??= this.#ask().finally(() => {
      this.#check = undefined;
    });
    return abortable(this.#check, signal);
  }

  async #ask(): Promise<void> {
    const request = { history: this.#token, acceptOutOfTouch: true };
    try {
      await this.brokers.request(ANY_BROKER, this.closed, async ({ metadata }, options) => {
        // The first message of a watch has the verdict.
        for await (const first of metadata.watchCluster(request, options))
          return this.#apply(first);
      });
    } catch (caught) {
      const error = asError(caught);
      if (error.reason === "UNAUTHENTICATED") throw error;
      // A broker that denies the watch, for example at its limit, must not stop the client.
      if (isTransient(error) && error.reason !== "THROTTLED") throw error;
    }
  }

  #apply({ clusterId, diverged, history, version }: WatchClusterResponse): void {
    const restored = diverged || (clusterId && this.#clusterId && clusterId !== this.#clusterId);
    if (!restored && version < this.#version) return;
    this.#token = history;
    this.#version = version;
    this.#clusterId = clusterId || this.#clusterId;
    if (!restored) return;
    this.restores++;
    this.onRestore();
  }
}
