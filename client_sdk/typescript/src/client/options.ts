/** The options of all clients. */

import { checked, integer, isPlainObject, type Rules, SIGNAL } from "./validation.js";

/** Where warnings go. `console` and most logging libraries fit. */
export interface Logger {
  warn(message: string): void;
}

/** Certificates and keys in PEM: the contents, not the names of files. */
export interface TlsOptions {
  /** The authorities to trust. Default: those of Node. */
  ca?: string | Buffer;
  /** This client's certificate chain, for mutual TLS. */
  cert?: string | Buffer;
  /** The private key of `cert`. */
  key?: string | Buffer;
}

/** How to reach the cluster. */
export interface ClientOptions {
  /** `host:port` of some brokers, as an array or with commas. Default: `127.0.0.1:9092`. */
  bootstrapServers?: string | readonly string[];
  /** Switches TLS on. Default: plaintext. */
  tls?: TlsOptions;
  /** The time limit of one request, plus 1 s for each 8 kB of records in flight. Default: 30 s. */
  requestTimeoutMs?: number;
  /** A connection that is silent for this long is pinged. Default: 10 s. */
  keepaliveTimeMs?: number;
  /** A broker counts as dead if a ping, or connecting, takes this long. Default: 10 s. */
  keepaliveTimeoutMs?: number;
  /** Default: `console`. */
  logger?: Logger;
}

/** The options of every call that waits. */
export interface WaitOptions {
  /** Ends the wait with the reason `ABORTED`. */
  signal?: AbortSignal;
}

export type ClientSettings = ClientOptions & Required<Omit<ClientOptions, "tls">>;

export const CLIENT_DEFAULTS: ClientSettings = {
  bootstrapServers: "127.0.0.1:9092",
  requestTimeoutMs: 30_000,
  keepaliveTimeMs: 10_000,
  keepaliveTimeoutMs: 10_000,
  logger: console,
};

export const CLIENT_RULES: Rules<ClientOptions> = {
  bootstrapServers: [
    'one or more addresses such as "127.0.0.1:9092"',
    (value) => addressesOf(value).every(isAddress),
  ],
  tls: ["an object such as { ca, cert, key }", isPlainObject],
  requestTimeoutMs: integer(1),
  keepaliveTimeMs: integer(5_000),
  keepaliveTimeoutMs: integer(100),
  logger: ["an object with a method warn", (value) => typeof Object(value).warn === "function"],
};

export function addressesOf(servers: unknown): string[] {
  return String(servers)
    .split(",")
    .map((one) => one.trim());
}

function isAddress(text: string): boolean {
  return /^([\w.-]+|\[.+\]):[1-9]\d*$/.test(text) && URL.canParse(`http://${text}`);
}

export function signalOf(options: WaitOptions | undefined): AbortSignal | undefined {
  if (options === undefined) return undefined;
  return checked("INVALID_REQUEST", "the options", options, { signal: SIGNAL }).signal;
}
