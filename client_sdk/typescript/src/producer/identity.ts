/** The producer's id and its epochs. */

import { ANY_BROKER } from "../client/brokers.js";
import type { Cluster } from "../client/cluster.js";
import { abortable } from "../client/waiting.js";

const EPOCH_MAX = 32_767;

export interface Identity {
  readonly producerId: bigint;
  readonly producerEpoch: number;
  /** How many restores of the cluster were known when the id was allocated. */
  readonly restores: number;
}

/**
 * Brokers keep the epoch by partition (invariant 21). So a partition takes a new one only when it
 * needs one, and never waits for the fate of another partition's batch.
 */
export class Identities {
  #current: Identity | undefined;
  #allocation: Promise<Identity> | undefined;

  constructor(private readonly cluster: Cluster) {}

  async current(signal: AbortSignal): Promise<Identity> {
    if (this.#current?.restores === this.cluster.history.restores) return this.#current;
    this.#allocation ??= this.#allocate().finally(() => {
      this.#allocation = undefined;
    });
    return abortable(this.#allocation, signal);
  }

  /** Makes sure that this one is not handed out again. */
  retire(identity: Identity): void {
    if (identity !== this.#current) return;
    const producerEpoch = identity.producerEpoch + 1;
    this.#current = producerEpoch > EPOCH_MAX ? undefined : { ...identity, producerEpoch };
  }

  async #allocate(): Promise<Identity> {
    const { brokers, closed, history } = this.cluster;
    const { producerId, producerEpoch } = await brokers.request(
      ANY_BROKER,
      closed,
      ({ metadata }, options) => metadata.allocateProducerId({}, options),
    );
    this.#current = { producerId, producerEpoch, restores: history.restores };
    return this.#current;
  }
}
