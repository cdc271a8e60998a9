/** An HTTP/2 connection to one broker, made again when it breaks. */

import net from "node:net";
import tls from "node:tls";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { BrokerService } from "../gen/millstream/v1/broker_service_pb.js";
import { GroupCoordinatorService } from "../gen/millstream/v1/group_coordinator_service_pb.js";
import { MetadataService } from "../gen/millstream/v1/metadata_service_pb.js";
import type { ClientSettings } from "./options.js";

const MESSAGE_BYTES_MAX = 16 * 1024 * 1024;
// Node resets streams beyond 10 MB by default. Producer and consumer have their own bounds.
const SESSION_MEGABYTES_MAX = 4096;

export class Connection {
  readonly broker: Client<typeof BrokerService>;
  readonly metadata: Client<typeof MetadataService>;
  readonly groups: Client<typeof GroupCoordinatorService>;
  /** The calls under way. */
  readonly calls = new Set<AbortController>();
  readonly #session: Http2SessionManager;
  readonly #sockets = new Set<net.Socket>();
  #closedBy: ConnectError | undefined;

  constructor(
    readonly address: string,
    settings: ClientSettings,
    secureContext: tls.SecureContext | undefined,
    /** One in the background does not keep Node alive. */
    private readonly role = { background: false },
  ) {
    const baseUrl = `${secureContext ? "https" : "http"}://${address}`;
    this.#session = new Http2SessionManager(
      baseUrl,
      { pingIntervalMs: settings.keepaliveTimeMs, pingTimeoutMs: settings.keepaliveTimeoutMs },
      {
        maxSessionMemory: SESSION_MEGABYTES_MAX,
        createConnection: () => this.#dial(settings.keepaliveTimeoutMs, secureContext),
      },
    );
    const transport = createGrpcTransport({
      baseUrl,
      sessionManager: this.#session,
      readMaxBytes: MESSAGE_BYTES_MAX,
    });
    this.broker = createClient(BrokerService, transport);
    this.metadata = createClient(MetadataService, transport);
    this.groups = createClient(GroupCoordinatorService, transport);
  }

  close(): void {
    this.#closedBy = new ConnectError("the connection was given up", Code.Unavailable);
    for (const call of this.calls) call.abort(this.#closedBy);
    this.#session.abort(this.#closedBy);
    for (const socket of this.#sockets) socket.destroy();
  }

  // The sockets are ours because Node would wait for a dead peer, both to connect and to close.
  #dial(timeoutMs: number, secureContext: tls.SecureContext | undefined): net.Socket {
    if (this.#closedBy) throw this.#closedBy;
    const colon = this.address.lastIndexOf(":");
    const host = this.address.slice(0, colon).replace(/^\[|\]$/g, "");
    const port = Number(this.address.slice(colon + 1));
    const servername = net.isIP(host) ? undefined : host;
    const socket = secureContext
      ? tls.connect({ host, port, servername, secureContext, ALPNProtocols: ["h2"] })
      : net.connect({ host, port });
    const timer = setTimeout(() => socket.destroy(new Error("connecting timed out")), timeoutMs);
    timer.unref();
    // The session would undo a plain unref with each call.
    if (this.role.background) socket.unref().ref = () => socket;
    this.#sockets.add(socket);
    socket.once(secureContext ? "secureConnect" : "connect", () => clearTimeout(timer));
    socket.once("close", () => {
      clearTimeout(timer);
      this.#sockets.delete(socket);
    });
    return socket;
  }
}
