/** The connection to one broker, which reconnects when it breaks. */

import net from "node:net";
import tls from "node:tls";
import { type Client, Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { BrokerService } from "../gen/millstream/v1/broker_service_pb.js";
import { GroupCoordinatorService } from "../gen/millstream/v1/group_coordinator_service_pb.js";
import { MetadataService } from "../gen/millstream/v1/metadata_service_pb.js";
import type { ClientSettings } from "./options.js";
import type { Resolver } from "./resolver.js";
import { Session } from "./session.js";

const MESSAGE_BYTES_MAX = 16 * 1024 * 1024;

export class Connection {
  readonly broker: Client<typeof BrokerService>;
  readonly metadata: Client<typeof MetadataService>;
  readonly groups: Client<typeof GroupCoordinatorService>;
  /** The calls in progress. */
  readonly calls = new Set<AbortController>();
  /** The size of the records in those calls. */
  recordBytes = 0;
  readonly #sessions = new Set<Session>();
  #closedBy: ConnectError | undefined;

  constructor(
    readonly address: string,
    private readonly settings: ClientSettings,
    private readonly secureContext: tls.SecureContext | undefined,
    private readonly resolver: Resolver,
    /** A connection in the background does not keep Node alive. */
    private readonly role = { background: false },
  ) {
    this.broker = createClient(BrokerService, this.#transport());
    // On a slow link, heartbeats and look-ups must not queue behind megabytes of records.
    const control = this.#transport();
    this.metadata = createClient(MetadataService, control);
    this.groups = createClient(GroupCoordinatorService, control);
  }

  close(): void {
    this.#closedBy = new ConnectError("the client closed the connection", Code.Unavailable);
    for (const call of this.calls) call.abort(this.#closedBy);
    for (const session of this.#sessions) session.destroy(this.#closedBy);
  }

  // Connect's own session manager cannot be used: it times a ping out behind a slow upload, and it
  // removes its `error` listener from a session that has yet to emit the error.
  #transport(): Transport {
    const baseUrl = `${this.secureContext ? "https" : "http"}://${this.address}`;
    const authority = new URL(baseUrl).origin;
    let current: Session | undefined;
    return createGrpcTransport({
      baseUrl,
      readMaxBytes: MESSAGE_BYTES_MAX,
      sessionManager: {
        authority,
        request: async (method, path, headers, options) => {
          if (!current?.usable) current = this.#open(authority);
          const session = current;
          await session.connected;
          // Node's own `:authority` lacks the brackets of an IPv6 address, which proxies reject.
          const target = { ":method": method, ":authority": this.address, ":path": path };
          return session.request({ ...headers, ...target }, options);
        },
        notifyResponseByteRead: () => {},
      },
    });
  }

  #open(authority: string): Session {
    if (this.#closedBy) throw this.#closedBy;
    const { address, secureContext, resolver } = this;
    const colon = address.lastIndexOf(":");
    const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
    const port = Number(address.slice(colon + 1));
    const servername = net.isIP(host) ? undefined : host;
    const target = { host, port, autoSelectFamily: true, lookup: resolver.lookup(address) };
    const socket = secureContext
      ? tls.connect({ ...target, servername, secureContext, ALPNProtocols: ["h2"] })
      : net.connect(target);
    const session = new Session(authority, socket, this.settings, this.role);
    this.#sessions.add(session);
    socket.once("close", () => this.#sessions.delete(session));
    socket.once("connect", () => {
      const { remoteAddress = "" } = socket;
      socket.once("close", () => resolver.noteClosed(address, remoteAddress));
    });
    return session;
  }
}
