/** The options of all clients. */

import { checked, integer, isPlainObject, type Rules, SIGNAL, TEXT } from "./validation.js";

/** The destination for warnings. `console` and most logging libraries satisfy this interface. */
export interface Logger {
  warn(message: string): void;
}

/** Certificates and keys in PEM format. Pass the contents of the files, not their names. */
export interface TlsOptions {
  /** The certificate authorities (CAs) to trust. Default: Node's built-in CAs. */
  ca?: string | Buffer;
  /** This client's certificate chain, for mutual TLS. */
  cert?: string | Buffer;
  /** The private key of `cert`. */
  key?: string | Buffer;
}

/** A bearer token, with its expiry if that is known. */
export type TokenResult = string | { token: string; expiresAt?: Date };

/**
 * Returns a token. The signal is aborted after `requestTimeoutMs`, or when the client closes. If
 * the callback throws, the client reports only the error's name and code, because the message may
 * quote a secret.
 */
export type TokenCallback = (call: { signal: AbortSignal }) => TokenResult | Promise<TokenResult>;

/** The credentials of a client. Set a password, a token or a callback, but only one of them. */
export interface CredentialOptions {
  /** The user that `password` belongs to. */
  username?: string;
  /** The password of `username`. */
  password?: string;
  /** An API token or a JWT. */
  token?: string;
  /** Called for the first token, after 80% of a token's lifetime, and if a token is rejected. */
  tokenCallback?: TokenCallback;
  /** Allows credentials without TLS to addresses other than loopback. Default: false. */
  plaintextCredentialsAllow?: boolean;
}

/** The options for connecting to the cluster. */
export interface ClientOptions extends CredentialOptions {
  /** Broker addresses (`host:port`), as an array or comma-separated. Default: `127.0.0.1:9092`. */
  bootstrapServers?: string | readonly string[];
  /** Enables TLS. Default: plaintext. */
  tls?: TlsOptions;
  /** The timeout of one request, plus 1 s for each 8 kB of records in flight. Default: 30 s. */
  requestTimeoutMs?: number;
  /** The idle time after which a connection is pinged. Default: 10 s. */
  keepaliveTimeMs?: number;
  /** The timeout for a ping or a connection attempt. Default: 10 s. */
  keepaliveTimeoutMs?: number;
  /** Default: `console`. */
  logger?: Logger;
}

/** The options of every call that waits. */
export interface WaitOptions {
  /** Cancels the wait with the reason `ABORTED`. */
  signal?: AbortSignal;
}

export type ClientSettings = ClientOptions &
  Required<Omit<ClientOptions, "tls" | keyof CredentialOptions>>;

export const CLIENT_DEFAULTS: ClientSettings = {
  bootstrapServers: "127.0.0.1:9092",
  requestTimeoutMs: 30_000,
  keepaliveTimeMs: 10_000,
  keepaliveTimeoutMs: 10_000,
  logger: console,
};

// A node accepts 16 KiB of headers, and the other headers need space too.
const TOKEN_BYTES_MAX = 15 * 1024;
export const TOKEN_RULE = "a string of at most 15 KiB of printable ASCII characters without spaces";

export const CLIENT_RULES: Rules<ClientOptions> = {
  bootstrapServers: [
    'one or more addresses such as "127.0.0.1:9092"',
    (value) => addressesOf(value).every(isAddress),
  ],
  tls: ["an object such as { ca, cert, key }", isPlainObject],
  username: ["a name without a colon", (value) => TEXT[1](value) && !String(value).includes(":")],
  password: TEXT,
  token: [TOKEN_RULE, isToken],
  tokenCallback: ["a function", (value) => typeof value === "function"],
  plaintextCredentialsAllow: ["true or false", (value) => typeof value === "boolean"],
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

export function isToken(value: unknown): value is string {
  return typeof value === "string" && value.length <= TOKEN_BYTES_MAX && /^[!-~]+$/.test(value);
}

function isAddress(text: string): boolean {
  return /^([\w.-]+|\[.+\]):[1-9]\d*$/.test(text) && URL.canParse(`http://${text}`);
}

export function signalOf(options: WaitOptions | undefined): AbortSignal | undefined {
  if (options === undefined) return undefined;
  return checked("INVALID_REQUEST", "the options", options, { signal: SIGNAL }).signal;
}
