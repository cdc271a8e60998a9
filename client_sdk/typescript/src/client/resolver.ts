/** Resolves host names, so that a reconnect starts with another of a name's addresses. */

import dns from "node:dns";
import type { LookupFunction } from "node:net";

/** Node tries the next address only if connecting fails, and a frozen node accepts connections. */
export class Resolver {
  // By `host:port`: the IP address of the last connection that was closed.
  readonly #closed = new Map<string, string>();

  noteClosed(address: string, ip: string): void {
    this.#closed.set(address, ip);
  }

  /** Returns the `lookup` option for a socket that has `autoSelectFamily`. */
  lookup(address: string): LookupFunction {
    return (host, options, callback) =>
      dns.lookup(host, { ...options, all: true }, (error, found = []) => {
        const next = found.findIndex((one) => one.address === this.#closed.get(address)) + 1;
        callback(error, [...found.slice(next), ...found.slice(0, next)]);
      });
  }
}
