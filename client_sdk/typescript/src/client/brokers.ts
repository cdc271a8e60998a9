/** Calls to brokers, and the move to another one when one fails. */

import type { SecureContext } from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Node, NodeRole } from "../gen/millstream/v1/metadata_service_pb.js";
import { Connection } from "./connection.js";
import { asError, MillstreamError } from "./error.js";
import { FencedBrokerWatcher } from "./fenced_broker_watcher.js";
import { uploadMs } from "./keepalive.js";
import { Login } from "./login.js";
import { addressesOf, type ClientSettings } from "./options.js";
import { Resolver } from "./resolver.js";
import { isTransient } from "./retry.js";
import { callError } from "./status.js";
import { secureContextOf } from "./tls.js";
import { abortable, onAbort, TIMER_MS_MAX, throwIfAborted, within } from "./waiting.js";

// A broker takes 1,000 calls on a connection; more would wait behind streams that never end.
const CALLS_MAX = 500;

/** In place of a node id: whichever broker answers. */
export const ANY_BROKER = undefined;

type Call<T> = (
  connection: Connection,
  options: { signal: AbortSignal; headers?: Record<string, string> },
) => Promise<T>;

export class Brokers {
  readonly #secureContext: SecureContext | undefined;
  readonly #login: Login | undefined;
  readonly #connections = new Set<Connection>();
  readonly #bootstrap: string[];
  readonly #resolver = new Resolver();
  readonly #fencedBrokerWatcher: FencedBrokerWatcher;
  // The addresses that failed since the brokers were last learnt.
  readonly #failed = new Set<string>();
  #live: string[] = [];
  #byId = new Map<number | undefined, string>();
  // Calls for any broker go to the first; one that fails moves to the end.
  #candidates: Set<string>;

  constructor(private readonly settings: ClientSettings) {
    this.#secureContext = settings.tls && secureContextOf(settings.tls);
    this.#login = Login.of(settings);
    this.#fencedBrokerWatcher = new FencedBrokerWatcher(
      (address) =>
        new Connection(address, settings, this.#secureContext, this.#resolver, {
          background: true,
        }),
      (live) => this.#setLive(live),
      this.#login,
    );
    this.#bootstrap = addressesOf(settings.bootstrapServers);
    this.#candidates = new Set(this.#bootstrap);
  }

  learn(nodes: Node[]): void {
    const live = nodes.filter((node) => node.roles.includes(NodeRole.BROKER) && !node.fenced);
    this.#setLive(
      new Map(
        live.map(({ nodeId, host, port }) => [
          nodeId,
          `${host.includes(":") ? `[${host}]` : host}:${port}`,
        ]),
      ),
    );
  }

  /** One attempt of a call. It may take `requestTimeoutMs`, plus the time to upload records. */
  request<T>(
    nodeId: number | undefined,
    signal: AbortSignal,
    call: Call<T>,
    recordBytes = 0,
  ): Promise<T> {
    return this.stream(nodeId, signal, (connection, outer) => {
      const late = `${connection.address} did not respond within requestTimeoutMs`;
      // The call shares the link with all records in flight.
      connection.recordBytes += recordBytes;
      const timeoutMs = this.settings.requestTimeoutMs + uploadMs(connection.recordBytes);
      return within(Math.min(timeoutMs, TIMER_MS_MAX), late, outer.signal, async (limit) => {
        try {
          return await call(connection, { ...outer, signal: limit });
        } catch (caught) {
          if (!limit.aborted || outer.signal.aborted) throw caught;
          this.#drop(connection);
          throw limit.reason;
        } finally {
          connection.recordBytes -= recordBytes;
        }
      });
    });
  }

  /** One attempt of a call without a time limit. What `call` leaves open is cancelled. */
  async stream<T>(nodeId: number | undefined, signal: AbortSignal, call: Call<T>): Promise<T> {
    throwIfAborted(signal);
    const login = this.#login;
    const grant = login && (await abortable(login.grant(), signal));
    throwIfAborted(signal);
    const [first = ""] = this.#candidates;
    const address = this.#byId.get(nodeId) ?? first;
    login?.checkPrivate(address);
    const connection = this.#connect(address);
    const cancel = new AbortController();
    const unlink = onAbort(signal, () => cancel.abort());
    connection.calls.add(cancel);
    try {
      const result = await call(connection, { signal: cancel.signal, headers: grant?.headers });
      if (grant) grant.unproven = false;
      return result;
    } catch (caught) {
      const cause = signal.reason ?? cancel.signal.reason ?? caught;
      let error = cause instanceof ConnectError ? callError(cause, address) : asError(cause);
      if (this.#lacksService(address, cause)) {
        this.#drop(connection);
        const message = `${address} is not a broker; its DNS record may be outdated`;
        error = new MillstreamError("UNAVAILABLE", message, { retriable: true, cause: error });
      }
      if (isTransient(error) && error.reason !== "UNKNOWN_TOPIC") this.#avoid(address);
      // Until the next look-up others forward its calls: they learn of a new leader before we do.
      if (error.reason === "UNAVAILABLE" || error.reason === "TIMED_OUT") this.#byId.delete(nodeId);
      throwIfAborted(signal);
      throw login && grant ? login.failed(grant, error) : error;
    } finally {
      connection.calls.delete(cancel);
      unlink();
      cancel.abort();
    }
  }

  close(): void {
    this.#login?.close();
    this.#fencedBrokerWatcher.close();
    for (const connection of this.#connections) this.#drop(connection);
  }

  #setLive(byId: Map<number | undefined, string>): void {
    const live = [...byId.values()];
    const lostOne = live.length > 0 && this.#live.some((address) => !live.includes(address));
    this.#byId = byId;
    this.#live = live;
    this.#failed.clear();
    // A bootstrap address may be another name of the broker that was given up.
    const kept = [...this.#candidates].filter((address) => !lostOne || live.includes(address));
    this.#candidates = new Set([...kept, ...live]);
    for (const one of this.#connections) {
      // Its calls need not wait for a ping to fail.
      if (lostOne && !live.includes(one.address)) this.#drop(one);
    }
    this.#fencedBrokerWatcher.learn(byId);
  }

  /** True if a broker's address has led to another server: all brokers have the SDK's methods. */
  #lacksService(address: string, cause: unknown): boolean {
    const unimplemented = cause instanceof ConnectError && cause.code === Code.Unimplemented;
    return unimplemented && !cause.details.length && this.#live.includes(address);
  }

  #avoid(address: string): void {
    if (this.#candidates.delete(address)) this.#candidates.add(address);
    this.#failed.add(address);
    if ([...this.#candidates].every((one) => this.#failed.has(one))) {
      for (const one of this.#bootstrap) this.#candidates.add(one);
    }
  }

  #connect(address: string): Connection {
    for (const one of this.#connections) {
      if (one.address === address && one.calls.size < CALLS_MAX) return one;
    }
    const connection = new Connection(address, this.settings, this.#secureContext, this.#resolver);
    this.#connections.add(connection);
    return connection;
  }

  #drop(connection: Connection): void {
    if (this.#connections.delete(connection)) connection.close();
  }
}
