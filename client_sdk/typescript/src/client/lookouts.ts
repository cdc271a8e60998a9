/**
 * Hears from two brokers which others the cluster gives up.
 *
 * A frozen broker keeps its connections open, and if it is the one that a client asks for metadata,
 * nobody would tell the client. Of two, one is not that broker. At rest they send nothing.
 */

import { setTimeout } from "node:timers/promises";
import { NodeRole } from "../gen/millstream/v1/metadata_service_pb.js";
import type { Connection } from "./connection.js";

const COUNT = 2;
const PAUSE_MS = 1_000;

export class Lookouts {
  readonly #posted = new Map<string, Connection>();
  #live = new Map<number | undefined, string>();
  #closed = false;

  constructor(
    private readonly connect: (address: string) => Connection,
    private readonly onFenced: (live: Map<number | undefined, string>) => void,
  ) {}

  /** Takes the addresses of the live brokers, by node id. */
  learn(live: Map<number | undefined, string>): void {
    this.#live = new Map(live);
    const addresses = [...live.values()];
    for (const [address, one] of this.#posted) if (!addresses.includes(address)) one.close();
    if (this.#closed || live.size < COUNT) return;
    const free = addresses.filter((address) => !this.#posted.has(address));
    while (this.#posted.size < COUNT && free.length) {
      const [address = ""] = free.splice(Math.floor(Math.random() * free.length), 1);
      void this.#watch(this.connect(address));
    }
  }

  close(): void {
    this.#closed = true;
    for (const one of this.#posted.values()) one.close();
  }

  async #watch(connection: Connection): Promise<void> {
    const call = new AbortController();
    connection.calls.add(call);
    this.#posted.set(connection.address, connection);
    try {
      for await (const { nodes } of connection.metadata.watchCluster({}, { signal: call.signal })) {
        const live = new Map(this.#live);
        for (const node of nodes) {
          if (node.fenced && node.roles.includes(NodeRole.BROKER)) live.delete(node.nodeId);
        }
        if (live.size < this.#live.size) this.onFenced(live);
      }
    } catch {
      // Another broker takes the post. What is wrong with this one is for the real calls to tell.
    }
    connection.close();
    await setTimeout(PAUSE_MS, undefined, { ref: false });
    this.#posted.delete(connection.address);
    this.learn(this.#live);
  }
}
