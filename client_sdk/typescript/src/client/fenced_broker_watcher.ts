/**
 * Watches two brokers to learn when the cluster fences a broker.
 *
 * A frozen broker keeps its connections open. If the client gets its metadata from that broker, it
 * would never learn that the broker was fenced. With two watches, at least one is on another
 * broker. Idle watches send no data.
 */

import { setTimeout } from "node:timers/promises";
import { ConnectError } from "@connectrpc/connect";
import { NodeRole } from "../gen/millstream/v1/metadata_service_pb.js";
import type { Connection } from "./connection.js";
import type { Grant, Login } from "./login.js";
import { callError } from "./status.js";

const COUNT = 2;
const BACKOFF_MS = 1_000;

export class FencedBrokerWatcher {
  readonly #watches = new Map<string, Connection>();
  #live = new Map<number | undefined, string>();
  #closed = false;

  constructor(
    private readonly connect: (address: string) => Connection,
    private readonly onFenced: (live: Map<number | undefined, string>) => void,
    private readonly login: Login | undefined,
  ) {}

  /** Updates the addresses of the live brokers, by node id. */
  learn(live: Map<number | undefined, string>): void {
    this.#live = new Map(live);
    const addresses = [...live.values()];
    for (const [address, one] of this.#watches) if (!addresses.includes(address)) one.close();
    if (this.#closed || live.size < COUNT) return;
    const free = addresses.filter((address) => !this.#watches.has(address));
    while (this.#watches.size < COUNT && free.length) {
      const [address = ""] = free.splice(Math.floor(Math.random() * free.length), 1);
      void this.#watch(this.connect(address));
    }
  }

  close(): void {
    this.#closed = true;
    for (const one of this.#watches.values()) one.close();
  }

  async #watch(connection: Connection): Promise<void> {
    const call = new AbortController();
    connection.calls.add(call);
    this.#watches.set(connection.address, connection);
    let grant: Grant | undefined;
    try {
      this.login?.checkPrivate(connection.address);
      grant = await this.login?.grant();
      const options = { signal: call.signal, headers: grant?.headers };
      for await (const { nodes } of connection.metadata.watchCluster({}, options)) {
        if (grant) grant.unproven = false;
        const live = new Map(this.#live);
        for (const node of nodes) {
          if (node.fenced && node.roles.includes(NodeRole.BROKER)) live.delete(node.nodeId);
        }
        if (live.size < this.#live.size) this.onFenced(live);
      }
    } catch (caught) {
      // The watch moves to another broker. The client's other calls report the error. An idle
      // client makes no other calls, and would keep sending a rejected token.
      if (grant && caught instanceof ConnectError) {
        this.login?.failed(grant, callError(caught, connection.address));
      }
    }
    connection.close();
    await setTimeout(BACKOFF_MS, undefined, { ref: false });
    this.#watches.delete(connection.address);
    this.learn(this.#live);
  }
}
