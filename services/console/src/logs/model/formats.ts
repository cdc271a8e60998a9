/** Writes records as text. */

import type { DecodedData } from "@millstream/v1/search_service_pb";
import { hex, utf8Text } from "../../text/bytes";
import { type Cell, csvFile, csvRow } from "../../text/csv";
import { escaped } from "../../text/escapes";
import { parseJson, writeJson } from "../../text/json";
import { iso } from "../../text/times";
import { cellText, hasName } from "./columns";
import type { Line } from "./line";

const HEX_WIDTH = 16;

export function hexDump(bytes: Uint8Array): string {
  const rows = [];
  for (let start = 0; start < bytes.length; start += HEX_WIDTH) {
    const row = bytes.subarray(start, start + HEX_WIDTH);
    const text = Array.from(row, (byte) =>
      byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".",
    );
    rows.push(
      `${start.toString(16).padStart(8, "0")}  ${hex(row).padEnd(HEX_WIDTH * 3)} ${text.join("")}`,
    );
  }
  return rows.join("\n");
}

function base64(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** Returns `{name: text}`, or `{nameBase64: …}` if the bytes are not valid UTF-8. */
function textOrBase64(name: string, bytes: Uint8Array | undefined): Record<string, string | null> {
  if (!bytes) return { [name]: null };
  const text = utf8Text(bytes);
  if (text !== undefined) return { [name]: text };
  return {
    [`${name}Base64`]: base64(bytes),
  };
}

/** Returns the members that describe a key or a value with a schema, besides its bytes. */
function decodedMembers(part: "key" | "value", decoded: DecodedData | undefined) {
  if (!decoded) return {};
  const { schemaId, problem, text } = decoded;
  const content = problem
    ? { [`${part}Problem`]: problem }
    : { [part === "key" ? "decodedKey" : "decodedValue"]: parseJson(text) ?? text };
  return { ...(schemaId ? { [`${part}SchemaId`]: schemaId } : {}), ...content };
}

/** Returns the value in hexadecimal if it has no schema and is not text, which would lose bytes. */
function binaryValue({ value, decoding }: Line): string | undefined {
  return value && !decoding.decodedValue && utf8Text(value) === undefined ? hex(value) : undefined;
}

/** Returns a line of JSON with the fields that `millstream search` writes into a pipe. */
export function jsonLine(line: Line): string {
  const value = textOrBase64("value", line.value);
  const { decodedKey, decodedValue } = line.decoding;
  const json = value.value && !decodedValue && line.json();
  const headers = line.headers.map((header) => ({
    name: header.name,
    ...textOrBase64("value", header.value),
  }));
  return writeJson({
    topic: line.topic,
    partition: line.partition,
    offset: Number(line.offset),
    timestampMs: line.timestampMs,
    ...textOrBase64("key", line.key),
    ...(json && !Array.isArray(json) ? { value: json } : value),
    ...decodedMembers("key", decodedKey),
    ...decodedMembers("value", decodedValue),
    ...(headers.length ? { headers } : {}),
    leaderEpoch: line.leaderEpoch,
  });
}

/** Returns the header of a table of lines with these columns. */
export function csvHeader(columns: readonly string[]): string[] {
  return ["timestamp", ...new Set([...columns, "message", "exception"])];
}

function csvCell(line: Line, name: string): Cell {
  // A line without a message would otherwise lose all its content.
  if (name === "message") return line.message || line.text;
  const text = cellText(line, name);
  const own = line.fields.filter((field) => hasName(line, field, name));
  const isPosition = name === "@partition" || name === "@offset";
  if (isPosition || own.some((field) => field.isNumber)) return { digits: text };
  return text || own.length ? text : undefined;
}

export function csvLine(line: Line, header: readonly string[]): string {
  // Times of one length sort correctly as text.
  const time = iso(line.timestampMs).replace(/(:\d\d)Z$/, "$1.000Z");
  return csvRow([time, ...header.slice(1).map((name) => csvCell(line, name))]);
}

/** Returns the value in Base64 if its text does not preserve its bytes, and otherwise nothing. */
export function inexactValue({ value, decoding }: Line): string {
  return value && (decoding.decodedValue || utf8Text(value) === undefined) ? base64(value) : "";
}

/** Joins a header and rows of `csvLine`. If any row has an `inexactValue`, these get a column. */
export function csvParts(header: readonly string[], rows: string[], inexactValues: string[]) {
  if (!inexactValues.some(Boolean)) return [csvFile([header]), ...rows];
  const widened = rows.map(
    (row, index) => `${row.slice(0, -2)},${csvRow([inexactValues[index] || undefined])}`,
  );
  return [csvFile([[...header, "value_base64"]]), ...widened];
}

export function textLine(line: Line): string {
  return `${iso(line.timestampMs)} ${line.topic} ${binaryValue(line) ?? escaped(line.text).trimEnd()}`;
}
