/** Turns gRPC statuses and partial results into errors. */

import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorReason, RetryAdvice } from "../gen/millstream/v1/errors_pb.js";
import { MillstreamError, type Reason, RejectedRecords } from "./error.js";

const REFUSALS = new Map<Code, Reason>([
  [Code.Unimplemented, "UNSUPPORTED"],
  [Code.PermissionDenied, "PERMISSION_DENIED"],
  [Code.Unauthenticated, "UNAUTHENTICATED"],
]);

/** A connection attempt has failed, so the call was not sent. */
export class NotConnected extends Error {
  constructor(cause: Error) {
    // For a name with several addresses, Node's error has an empty message.
    const attempts: Error[] = cause instanceof AggregateError ? cause.errors : [cause];
    super(attempts.map((one) => ConnectError.from(one).rawMessage).join(", "), { cause });
  }
}

function advisesRetry(advice: string | undefined): boolean {
  return advice === "LATER" || advice === "AFTER_REFRESH";
}

/** The error of one partition in an answer. */
export function resultError(result: {
  error: ErrorReason;
  message: string;
  retry: RetryAdvice;
}): MillstreamError {
  return new MillstreamError(
    ErrorReason[result.error] ?? `REASON_${result.error}`,
    result.message,
    { retriable: advisesRetry(RetryAdvice[result.retry]) },
  );
}

/** The error of a call to that address. */
export function callError(status: ConnectError, address: string): MillstreamError {
  for (const detail of status.details) {
    if (!("type" in detail) || detail.type !== "google.rpc.ErrorInfo") continue;
    // Three fields are not worth a dependency on Google's protos.
    const info = detail.value;
    if (text(info, 2) !== "millstream.dev") continue;
    const metadata = new Map(fields(info, 3).map((entry) => [text(entry, 1), text(entry, 2)]));
    const rejected = metadata.get("rejected_records");
    if (rejected) return new RejectedRecords(text(info, 1), status.rawMessage, rejected);
    return new MillstreamError(text(info, 1), status.rawMessage, {
      retriable: advisesRetry(metadata.get("retry")),
      indeterminate: metadata.get("indeterminate") === "true",
      retryAfterMs: Number(metadata.get("retry_after_ms")) || 0,
      principal: metadata.get("principal"),
      operation: metadata.get("operation"),
      resourceType: metadata.get("resource_type"),
      resource: metadata.get("resource"),
    });
  }
  // A broker that wants TLS, or a certificate, hangs up without a word.
  const what =
    status.code === Code.Canceled
      ? "the connection was closed; if this persists, check the tls option"
      : status.rawMessage.trim() || "the connection failed";
  const message = `${address}: ${what}`;
  const refusal = REFUSALS.get(status.code);
  // Connect reports an answer that was cut off under all kinds of codes.
  if (refusal && !status.rawMessage.startsWith("protocol error")) {
    return new MillstreamError(refusal, message);
  }
  return new MillstreamError("UNAVAILABLE", message, {
    retriable: true,
    indeterminate: !(status.cause instanceof NotConnected),
    cause: status.cause,
  });
}

function fields(message: Uint8Array, wanted: number): Uint8Array[] {
  const reader = new BinaryReader(message);
  const found = [];
  while (reader.pos < reader.len) {
    const [number, type] = reader.tag();
    if (number === wanted && type === WireType.LengthDelimited) found.push(reader.bytes());
    else reader.skip(type, number);
  }
  return found;
}

function text(message: Uint8Array, number: number): string {
  return new TextDecoder().decode(fields(message, number).at(-1));
}
