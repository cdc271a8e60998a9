/** One HTTP/2 session with its socket: flow control, keepalive, and all `error` events. */

import http2 from "node:http2";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import { Keepalive } from "./keepalive.js";
import type { ClientSettings } from "./options.js";
import { NotConnected } from "./status.js";

// Node's 64 KiB would limit a consumer to about 1 MB/s at a round trip of 50 ms. The stream window
// is also what a partition holds in memory beyond its share of `fetchMaxBytes`.
const STREAM_WINDOW_BYTES = 1024 * 1024;
const SESSION_WINDOW_BYTES = 16 * 1024 * 1024;
// Node resets streams beyond 10 MB by default. Producer and consumer have their own bounds.
const SESSION_MEGABYTES_MAX = 4096;
const TICK_MS = 250;
const IDLE_MS_MAX = 15 * 60_000;

export class Session {
  /** Rejects if the session fails before it is connected. */
  readonly connected: Promise<void>;
  readonly #session: http2.ClientHttp2Session;
  readonly #keepalive: Keepalive;
  // For each open Publish call, oldest first: the socket's `bytesWritten` when the call began.
  readonly #uploads = new Map<http2.ClientHttp2Stream, number>();
  #streams = 0;
  #idleSinceMs = performance.now();
  // The keepalive tick while there are streams, and otherwise the limit of the idle time.
  #timer: NodeJS.Timeout | undefined;

  constructor(
    authority: string,
    private readonly socket: Socket,
    settings: ClientSettings,
    /** A session in the background does not keep Node alive. */
    private readonly role: { background: boolean },
  ) {
    this.#keepalive = new Keepalive(settings);
    if (role.background) socket.unref();
    const session = http2.connect(authority, {
      createConnection: () => socket,
      maxSessionMemory: SESSION_MEGABYTES_MAX,
      settings: { initialWindowSize: STREAM_WINDOW_BYTES },
    });
    this.#session = session;
    const expire = () => socket.destroy(new Error("connecting timed out"));
    const connecting = setTimeout(expire, settings.keepaliveTimeoutMs).unref();
    socket.once(socket instanceof TLSSocket ? "secureConnect" : "connect", () =>
      clearTimeout(connecting),
    );
    this.connected = new Promise((resolve, reject) => {
      // These listeners stay for good: an `error` event without one would crash the application.
      // Once the session is connected, its streams report the failure to their callers.
      const fail = (error: Error) => reject(new NotConnected(error));
      socket.on("error", fail);
      session.on("error", fail);
      session.once("close", () => {
        clearTimeout(connecting);
        clearTimeout(this.#timer);
        fail(new Error("the connection was closed"));
      });
      session.once("connect", () => {
        if (!session.destroyed) session.setLocalWindowSize(SESSION_WINDOW_BYTES);
        resolve();
      });
    });
  }

  /** False once the session has failed or the broker has sent GOAWAY. */
  get usable(): boolean {
    return !this.#session.closed && !this.#session.destroyed;
  }

  request(
    headers: http2.OutgoingHttpHeaders,
    options: http2.ClientSessionRequestOptions,
  ): http2.ClientHttp2Stream {
    const stream = this.#session.request(headers, options);
    // Connect adds the listener that reports errors, but not in this tick.
    stream.on("error", () => {});
    if (this.#streams++ === 0) this.#becomeBusy();
    if (String(headers[":path"]).endsWith("/Publish")) {
      this.#uploads.set(stream, this.socket.bytesWritten);
    }
    stream.once("close", () => {
      this.#uploads.delete(stream);
      if (--this.#streams === 0) this.#becomeIdle();
    });
    return stream;
  }

  destroy(reason: ConnectError): void {
    this.#session.destroy(reason, http2.constants.NGHTTP2_CANCEL);
    // Node would wait for a dead peer to close its side.
    this.socket.destroy();
  }

  #becomeBusy(): void {
    if (!this.role.background) this.socket.ref();
    clearTimeout(this.#timer);
    // Ticks are counted instead of time, so that a blocked event loop is not blamed on the broker.
    this.#timer = setInterval(() => this.#tick(TICK_MS), TICK_MS).unref();
    this.#keepalive.resume(performance.now() - this.#idleSinceMs);
    this.#tick(0);
  }

  #becomeIdle(): void {
    this.#tick(0);
    this.socket.unref();
    clearTimeout(this.#timer);
    this.#idleSinceMs = performance.now();
    if (this.usable) this.#timer = setTimeout(() => this.#session.close(), IDLE_MS_MAX).unref();
  }

  #tick(elapsedMs: number): void {
    if (this.#session.destroyed) return;
    const { bytesRead, bytesWritten } = this.socket;
    const [uploadStart = bytesWritten] = this.#uploads.values();
    const action = this.#keepalive.advance(elapsedMs, bytesRead, bytesWritten - uploadStart);
    if (action === "ping") {
      this.#session.ping((error) => error || this.#keepalive.acknowledged());
    } else if (action === "dead") {
      this.destroy(
        new ConnectError("no response to a ping within keepaliveTimeoutMs", Code.Unavailable),
      );
    }
  }
}
