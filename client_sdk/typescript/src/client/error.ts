/** The one error class. */

import type { ErrorReason } from "../gen/millstream/v1/errors_pb.js";

/** A name from `errors.proto`, one of this SDK, or one that a later server has added. */
export type Reason =
  keyof typeof ErrorReason | "ABORTED" | "BUFFER_FULL" | "CLOSED" | "HOOK_FAILED" | (string & {});

interface Traits {
  retriable?: boolean;
  indeterminate?: boolean;
  retryAfterMs?: number;
  cause?: unknown;
}

/** What every failure of a producer or consumer is thrown as. */
export class MillstreamError extends Error {
  override readonly name = "MillstreamError";
  /** Why it failed, such as `UNKNOWN_TOPIC`. */
  readonly reason: Reason;
  /** True if the same call may succeed later. */
  readonly retriable: boolean;
  /** True if a write may have happened all the same: a record sent again may be stored twice. */
  readonly indeterminate: boolean;
  /** The pause that the server asks for before a retry; 0 if it asks for none. */
  readonly retryAfterMs: number;

  constructor(reason: Reason, message: string, traits: Traits = {}) {
    super(message, traits.cause === undefined ? {} : { cause: traits.cause });
    this.reason = reason;
    this.retriable = traits.retriable ?? false;
    this.indeterminate = traits.indeterminate ?? false;
    this.retryAfterMs = traits.retryAfterMs ?? 0;
  }

  /** With the message, which `JSON.stringify` leaves out of other errors. */
  toJSON() {
    const { reason, message, retriable, indeterminate } = this;
    return { reason, message, retriable, indeterminate };
  }
}

/** Anything that was caught, as our error. */
export function asError(cause: unknown): MillstreamError {
  return cause instanceof MillstreamError
    ? cause
    : new MillstreamError("INTERNAL", String(cause), { cause });
}

/** The same failure, told by a caller that knows what earlier attempts may have done. */
export function withFate(caught: unknown, indeterminate: boolean): MillstreamError {
  const error = asError(caught);
  if (error.indeterminate === indeterminate) return error;
  return new MillstreamError(error.reason, error.message, {
    ...error,
    cause: error.cause,
    indeterminate,
  });
}
