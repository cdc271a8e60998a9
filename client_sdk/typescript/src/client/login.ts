/** Provides the `authorization` header of a client's calls, and refreshes its token. */

import { isIPv4 } from "node:net";
import { MillstreamError } from "./error.js";
import { type ClientSettings, isToken, TOKEN_RULE, type TokenCallback } from "./options.js";
import { abortable, TIMER_MS_MAX, within } from "./waiting.js";
import { Warnings } from "./warnings.js";

// The pause after a failed callback, or after the replacement of a token was rejected too.
const BACKOFF_MS = 1_000;

/** One value of the `authorization` header. */
export class Grant {
  readonly #header: string;
  rejected = false;

  constructor(
    header: string,
    readonly expiresAtMs = Infinity,
    /** True if it replaces a rejected token and no broker has accepted it yet. */
    public unproven = false,
  ) {
    this.#header = header;
  }

  get headers(): Record<string, string> {
    return { authorization: this.#header };
  }
}

export class Login {
  readonly #settings: ClientSettings;
  readonly #warnings: Warnings;
  readonly #closing = new AbortController();
  #current: Grant | undefined;
  #refreshAtMs = 0;
  #refresh: Promise<void> | undefined;
  // Starts the refresh if the client makes no call, as when it has only open streams.
  #timer: NodeJS.Timeout | undefined;
  #failure: MillstreamError | undefined;

  /** Returns undefined if the settings contain no credentials. */
  static of(settings: ClientSettings): Login | undefined {
    const { username, password, token, tokenCallback } = settings;
    if (!username !== !password) {
      throw new MillstreamError("INVALID_CONFIG", "set both username and password, or neither");
    }
    const count = [password, token, tokenCallback].filter(Boolean).length;
    if (count > 1) {
      const message = "set only one of password, token and tokenCallback";
      throw new MillstreamError("INVALID_CONFIG", message);
    }
    return count ? new Login(settings) : undefined;
  }

  private constructor(settings: ClientSettings) {
    const { username, password, token } = settings;
    this.#settings = settings;
    this.#warnings = new Warnings(settings.logger);
    if (token) this.#current = new Grant(`Bearer ${token}`);
    if (password) {
      const pair = Buffer.from(`${username}:${password}`).toString("base64");
      this.#current = new Grant(`Basic ${pair}`);
    }
  }

  /** Throws if the credentials must not be sent to the address. */
  checkPrivate(address: string): void {
    if (this.#settings.tls || this.#settings.plaintextCredentialsAllow) return;
    const host = address.slice(0, address.lastIndexOf(":")).toLowerCase();
    if (host === "localhost" || host === "[::1]") return;
    if (isIPv4(host) && host.startsWith("127.")) return;
    throw new MillstreamError(
      "INVALID_CONFIG",
      `credentials are not sent to ${address} without TLS: set tls or plaintextCredentialsAllow`,
    );
  }

  /** Returns the grant for a call. Waits for the callback only if there is no valid token. */
  async grant(): Promise<Grant> {
    const { tokenCallback } = this.#settings;
    if (tokenCallback && Date.now() >= this.#refreshAtMs) this.#startRefresh(tokenCallback);
    if (!this.#valid) await this.#refresh;
    if (!this.#current || (this.#failure && !this.#valid)) throw this.#failure;
    return this.#current;
  }

  /** Notes that a call has failed. A rejection becomes retriable if a new token may help. */
  failed(grant: Grant, error: MillstreamError): MillstreamError {
    if (error.reason !== "UNAUTHENTICATED" || !this.#settings.tokenCallback) return error;
    if (grant === this.#current && !grant.rejected) {
      this.#refreshAtMs = grant.unproven ? Date.now() + BACKOFF_MS : 0;
    }
    grant.rejected = true;
    return new MillstreamError(error.reason, error.message, { retriable: !grant.unproven });
  }

  close(): void {
    this.#closing.abort();
    clearTimeout(this.#timer);
  }

  get #valid(): boolean {
    return !!this.#current && !this.#current.rejected && Date.now() < this.#current.expiresAtMs;
  }

  #startRefresh(callback: TokenCallback): void {
    this.#refresh ??= this.#run(callback).finally(() => {
      this.#refresh = undefined;
    });
  }

  async #run(callback: TokenCallback): Promise<void> {
    const result = await this.#obtain(callback);
    if (result instanceof Grant) this.#current = result;
    this.#failure = result instanceof Grant ? undefined : result;
    const leftMs = this.#current && this.#valid ? this.#current.expiresAtMs - Date.now() : 0;
    // After a failure, the attempts become more frequent as the expiry approaches.
    const delayMs = Math.max(leftMs * (this.#failure ? 0.1 : 0.8), BACKOFF_MS);
    this.#refreshAtMs = Date.now() + delayMs;
    clearTimeout(this.#timer);
    if (this.#closing.signal.aborted) return;
    if (this.#failure) this.#warnings.retrying("get a token", this.#failure);
    if (delayMs < leftMs) {
      const timerMs = Math.min(delayMs, TIMER_MS_MAX);
      this.#timer = setTimeout(() => this.#startRefresh(callback), timerMs).unref();
    }
  }

  async #obtain(callback: TokenCallback): Promise<Grant | MillstreamError> {
    const late = "it did not return within requestTimeoutMs";
    return within(this.#settings.requestTimeoutMs, late, this.#closing.signal, async (signal) => {
      try {
        const result = await abortable(Promise.resolve(callback({ signal })), signal);
        const { token, expiresAt } = typeof result === "string" ? { token: result } : { ...result };
        const expiresAtMs = expiresAt instanceof Date ? expiresAt.getTime() : Infinity;
        if (!isToken(token) || (expiresAt !== undefined && !Number.isFinite(expiresAtMs))) {
          return callbackError(`it must return ${TOKEN_RULE}, or { token, expiresAt: Date }`);
        }
        return new Grant(`Bearer ${token}`, expiresAtMs, this.#current?.rejected);
      } catch (caught) {
        return callbackError(signal.aborted ? late : `it threw ${kindOf(caught)}`);
      }
    });
  }
}

function callbackError(why: string): MillstreamError {
  return new MillstreamError("UNAUTHENTICATED", `tokenCallback failed: ${why}`);
}

/** Describes a thrown value without its message, which may quote a request or a response. */
function kindOf(caught: unknown): string {
  if (!(caught instanceof Error)) return `a value of type ${typeof caught}`;
  // `fetch` has the code of a network error in the cause.
  const code = Object(caught).code ?? Object(caught.cause).code;
  const isName = typeof code === "string" && /^[A-Z_]{1,40}$/.test(code);
  return isName ? `${caught.name} (${code})` : caught.name;
}
