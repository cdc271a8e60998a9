/** Explains why a call failed. */

import { Code, ConnectError } from "@connectrpc/connect";

export interface Failure {
  /** Millstream's error code, such as `UNKNOWN_TOPIC`, or an empty string. */
  reason: string;
  /** One or more sentences for people. */
  message: string;
  /** True if the broker did not respond at all. */
  unreachable: boolean;
  /** True if the same call may succeed later. */
  retriable: boolean;
  /** True if a change may have taken effect despite the failure. */
  indeterminate: boolean;
  details: Record<string, string>;
}

interface ErrorInfo {
  reason?: string;
  metadata?: Record<string, string>;
}

// The codes that Connect gives to a failed fetch, a stream that was cut off, and a proxy's error.
const SILENCE = [Code.Unknown, Code.Unavailable, Code.DeadlineExceeded, Code.InvalidArgument];
// Clients retry these with newer metadata, but for a person they are final.
const FINAL = ["UNKNOWN_TOPIC", "UNKNOWN_PARTITION"];

/** Turns a clause, as in the broker's messages, into a sentence. */
export function sentence(clause: string): string {
  const text = clause.replace(/^[a-z](?=[a-z]*( |$))/, (first) => first.toUpperCase());
  return /[.!?]$/.test(text) ? text : `${text}.`;
}

export function failureOf(error: unknown): Failure {
  const status = ConnectError.from(error);
  const detail = status.details.find((one) => "type" in one && one.type === "google.rpc.ErrorInfo");
  const { reason = "", metadata = {} } = (
    detail && "debug" in detail ? detail.debug : {}
  ) as ErrorInfo;
  const unreachable = error instanceof ConnectError && !reason && SILENCE.includes(status.code);
  const advisesRetry = ["LATER", "AFTER_REFRESH"].includes(metadata.retry ?? "");
  return {
    reason,
    message: unreachable ? "The broker does not respond." : sentence(status.rawMessage),
    unreachable,
    retriable: unreachable || (advisesRetry && !FINAL.includes(reason)),
    indeterminate: unreachable || metadata.indeterminate === "true",
    details: metadata,
  };
}

/** Throws if any result of a call with several entries is an error. */
export function checkResults(
  results: { topic: string; partition: number; error: number; message: string }[],
): void {
  const failed = results.filter((result) => result.error);
  const [first] = failed;
  if (!first) return;
  const count = `${failed.length} of ${results.length} partitions failed`;
  throw new Error(`${count}. ${first.topic}:${first.partition}: ${first.message}`);
}
