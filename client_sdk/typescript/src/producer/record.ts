/** The records that the application passes in, and the form in which they are sent. */

import { isUint8Array } from "node:util/types";
import {
  checked,
  integer,
  isPlainObject,
  type Rule,
  type Rules,
  TOPIC,
} from "../client/validation.js";
import type { PublishRecord } from "../gen/millstream/v1/broker_service_pb.js";

/** Strings are stored as UTF-8. Null is not the same as empty. */
export type Bytes = string | Uint8Array | null;

/** A record to send. */
export interface ProducerRecord {
  topic: string;
  /** Records with the same key go to the same partition. Default: null. */
  key?: Bytes;
  /** Required, because a null value deletes the key from a compacted topic. */
  value: Bytes;
  /** An object of values by name, or an array of pairs if names repeat. */
  headers?: Readonly<Record<string, Bytes>> | readonly (readonly [string, Bytes])[];
  /** Default: chosen by the key. */
  partition?: number;
  /** Milliseconds since the Unix epoch. Default: now. */
  timestampMs?: number;
}

export interface PreparedRecord {
  topic: string;
  partition: number | undefined;
  key: Buffer | undefined;
  timestampMs: number;
  /** The combined size of the key, value and headers. */
  bytes: number;
  message: PublishRecord;
}

const BYTES: Rule = ["a string, a Uint8Array or null", isBytes];
const RULES: Rules<ProducerRecord> = {
  topic: TOPIC,
  key: BYTES,
  value: BYTES,
  headers: [`an object or [name, value] pairs, each value ${BYTES[0]}`, areHeaders],
  partition: integer(0),
  timestampMs: integer(0, 1e14),
};

function isBytes(value: unknown): boolean {
  return value === null || typeof value === "string" || isUint8Array(value);
}

function areHeaders(value: unknown): boolean {
  const pairs = isPlainObject(value) ? Object.entries(value) : value;
  return (
    Array.isArray(pairs) &&
    pairs.every((one) => Array.isArray(one) && typeof one[0] === "string" && isBytes(one[1]))
  );
}

function copy(data: Bytes | undefined): Buffer | undefined {
  return data === null || data === undefined ? undefined : Buffer.from(data);
}

/** Validates and copies a record, so that the application may reuse its buffers. */
export function prepare(given: ProducerRecord): PreparedRecord {
  const record = checked("INVALID_REQUEST", "a record", given, RULES, ["topic", "value"]);
  const { topic, partition, headers = [], timestampMs = Date.now() } = record;
  const key = copy(record.key);
  const value = copy(record.value);
  const pairs: [string, Bytes][] = Array.isArray(headers) ? headers : Object.entries(headers);
  const message: PublishRecord = {
    $typeName: "millstream.v1.PublishRecord",
    keyForm: key ? { case: "key", value: key } : { case: undefined },
    valueForm: value ? { case: "value", value } : { case: undefined },
    headers: pairs.map(([name, data]) => ({
      $typeName: "millstream.v1.Header",
      name,
      value: copy(data),
    })),
    timestampMs: BigInt(timestampMs),
  };
  let bytes = (key?.length ?? 0) + (value?.length ?? 0);
  for (const one of message.headers)
    bytes += Buffer.byteLength(one.name) + (one.value?.length ?? 0);
  return { topic, partition, key, timestampMs, bytes, message };
}
