/** The SDK's error class. */

import type { ErrorReason } from "../gen/millstream/v1/errors_pb.js";

/** A reason from `errors.proto`, one of this SDK's own, or one that a newer server has added. */
export type Reason =
  keyof typeof ErrorReason | "ABORTED" | "BUFFER_FULL" | "CLOSED" | "HOOK_FAILED" | (string & {});

interface Traits {
  retriable?: boolean;
  indeterminate?: boolean;
  retryAfterMs?: number;
  cause?: unknown;
  principal?: string;
  operation?: string;
  resourceType?: string;
  resource?: string;
}

/** The error that producers and consumers throw for every failure. */
export class MillstreamError extends Error {
  override readonly name = "MillstreamError";
  /** The reason for the failure, such as `UNKNOWN_TOPIC`. */
  readonly reason: Reason;
  /** True if the same call may succeed later. */
  readonly retriable: boolean;
  /** True if a write may have taken effect, so that sending it again may create a duplicate. */
  readonly indeterminate: boolean;
  /** The delay that the server requests before a retry, or 0 if it requests none. */
  readonly retryAfterMs: number;
  /** For `PERMISSION_DENIED`: the caller, such as `User:orders`. */
  declare readonly principal?: string;
  /** For `PERMISSION_DENIED`: the missing permission, such as `WRITE`. */
  declare readonly operation?: string;
  /** For `PERMISSION_DENIED`: `topic`, `group` or `cluster`. */
  declare readonly resourceType?: string;
  /**
   * For `PERMISSION_DENIED`: the name of the topic or group. It is a topic's id in hexadecimal if
   * the request had only the id, and the caller may not describe the topic.
   */
  declare readonly resource?: string;

  constructor(reason: Reason, message: string, traits: Traits = {}) {
    super(message, traits.cause === undefined ? {} : { cause: traits.cause });
    this.reason = reason;
    this.retriable = traits.retriable ?? false;
    this.indeterminate = traits.indeterminate ?? false;
    this.retryAfterMs = traits.retryAfterMs ?? 0;
    if (reason !== "PERMISSION_DENIED") return;
    this.principal = traits.principal;
    this.operation = traits.operation;
    this.resourceType = traits.resourceType;
    this.resource = traits.resource;
  }

  /** Includes the message, which `JSON.stringify` omits for other errors. */
  toJSON() {
    const { reason, message, retriable, indeterminate } = this;
    const { principal, operation, resourceType, resource } = this;
    const denial = { principal, operation, resourceType, resource };
    const json = { reason, message, retriable, indeterminate };
    return { ...json, ...(reason === "PERMISSION_DENIED" ? denial : {}) };
  }
}

/** A policy rejects the records of a batch with these indexes. The others may be sent again. */
export class RejectedRecords extends MillstreamError {
  readonly #indexes = new Set<number>();

  /** `listed` is a text such as `0,4-7`. */
  constructor(reason: Reason, message: string, listed: string) {
    super(reason, message);
    for (const run of listed.split(",")) {
      const [first = 0, last = first] = run.split("-").map(Number);
      for (let index = first; index <= last; index++) this.#indexes.add(index);
    }
  }

  has(index: number): boolean {
    return this.#indexes.has(index);
  }
}

/** Converts any caught value to a `MillstreamError`. */
export function asError(cause: unknown): MillstreamError {
  return cause instanceof MillstreamError
    ? cause
    : new MillstreamError("INTERNAL", String(cause), { cause });
}

/** Returns the same failure, with `indeterminate` set by a caller that saw earlier attempts. */
export function withFate(caught: unknown, indeterminate: boolean): MillstreamError {
  const error = asError(caught);
  if (error.indeterminate === indeterminate) return error;
  return new MillstreamError(error.reason, error.message, {
    ...error,
    cause: error.cause,
    indeterminate,
  });
}
