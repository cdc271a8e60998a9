/** Repeats what failed, with growing pauses. */

import { asError, MillstreamError } from "./error.js";
import { pause, throwIfAborted } from "./waiting.js";

const PAUSE_MS_MIN = 50;
const PAUSE_MS_MAX = 500;

/** The pause after an error that so many others came before. */
export function backoffMs(failures: number, error: MillstreamError): number {
  const ms = Math.min(PAUSE_MS_MAX, PAUSE_MS_MIN * 2 ** failures);
  return Math.max(ms * (0.8 + 0.4 * Math.random()), error.retryAfterMs);
}

/** True if a repeat may help. Only a repeat tells the fate of an indeterminate call. */
export function isTransient(error: MillstreamError): boolean {
  return error.retriable || error.indeterminate;
}

/** Repeats an idempotent attempt. `recover` runs after each transient error; it may throw. */
export async function retry<T>(
  signal: AbortSignal,
  attempt: () => Promise<T>,
  recover: (error: MillstreamError) => void | Promise<void>,
): Promise<T> {
  let last: MillstreamError | undefined;
  try {
    for (let failures = 0; ; failures++) {
      throwIfAborted(signal);
      try {
        return await attempt();
      } catch (caught) {
        const error = asError(caught);
        if (signal.aborted || !isTransient(error)) throw error;
        last = error;
        await recover(error);
        await pause(backoffMs(failures, error), signal);
      }
    }
  } catch (caught) {
    const error = asError(caught);
    if (!last || error.reason !== "TIMED_OUT") throw error;
    const message = `${error.message}; the last failure was: ${last.message}`;
    throw new MillstreamError("TIMED_OUT", message, { ...error, cause: last });
  }
}
