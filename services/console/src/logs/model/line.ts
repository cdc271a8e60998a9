/** A record as a log line. The broker interprets it, and this module arranges its fields for display. */

import type { SubscribedRecord } from "@millstream/v1/broker_service_pb";
import type { DecodedData, LogLine, SearchHit } from "@millstream/v1/search_service_pb";
import { hex, readableText } from "../../text/bytes";
import { hasMembers, isJsonNumber, jsonText, parseJson } from "../../text/json";
import { classOf, type LevelClass } from "./levels";
import schema from "./schema.json";

/** Marks a line that was pushed through Loki's API. Queries do not see it. */
const STREAM_HEADER = "__stream__";

export interface Field {
  /** The name in a query, such as `http.method` or `headers.host`. */
  name: string;
  /** Undefined for null. */
  value: string | undefined;
  /** False for an empty object or array, and for a value that is nested too deeply. */
  searchable: boolean;
  /** True for a JSON number, and not for a text that looks like one. */
  isNumber?: boolean;
}

/** An exception. Its frame is the innermost one. */
export interface Thrown {
  type: string;
  message: string;
  frame: string;
}

/** What the broker has decoded of a record. */
export type Decoding = Partial<Pick<SearchHit, "decodedKey" | "decodedValue" | "isEvent">>;

/** Where a record is stored. */
export interface RecordAddress {
  topic: string;
  partition: number;
  offset: bigint;
}

const COLOUR = new RegExp(schema.colour, "g");
// In a row, these fields would push more useful ones out of sight.
const MINOR = ["time", "user_agent", "referer", "stream"];
/** The fields that the message of an access log already shows. */
export const REQUEST_FIELDS = ["method", "path", "query", "protocol"];
// A query treats these names specially, so `attributes.level` is not the same as `level`.
const SPECIAL_NAME = /^(level|message|@topic|@pattern|@route|@duration_ms|@bytes|)$/;
// A row shows the exception itself instead of these fields.
const EXCEPTION_FIELDS = ["exception", "exception.type", "exception.message"];
const SPAN_START = /^\{"time": "[^"]*", "duration_ms": ([^,]+), "span_kind": /;
const SPAN_START_BYTES = 128;
// A span's row begins with these fields.
const SPAN_FIRST = ["status", "error", "db.query.text", "db.statement", "url.full", "http.url"];
// A row shows the following fields only if they match the query.
const BOOKKEEPING = new RegExp(schema.bookkeeping);
const SPAN_BOOKKEEPING = new RegExp(schema.spanBookkeeping);
const SPAN_OMITTED = ["time", "duration_ms", "logger", "pid", "trace_id", "span_id"];
const TRACEBACK_HEADING = /(\+ Exception Group )?Traceback \(most recent call last\):$/;
const DEPTH_MAX = 16;
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });

export function decode(bytes: Uint8Array): string {
  return DECODER.decode(bytes);
}

/** The members of the objects that are named in `bare` are listed without that name. */
function flatten(
  name: string,
  value: unknown,
  depth: number,
  fields: Field[],
  bare: readonly string[],
): void {
  if (!hasMembers(value)) {
    const text = value === null ? undefined : jsonText(value);
    fields.push({ name, value: text, searchable: true, isNumber: isJsonNumber(value) });
    return;
  }
  const entries = Object.entries(value);
  if (depth && (!entries.length || depth > DEPTH_MAX)) {
    fields.push({ name, value: entries.length ? "…" : JSON.stringify(value), searchable: false });
    return;
  }
  for (const [key, inner] of entries) {
    const isBare = !depth || (depth === 1 && bare.includes(name) && !SPECIAL_NAME.test(key));
    // An array stands for each of its elements.
    flatten(
      Array.isArray(value) ? name : isBare ? key : `${name}.${key}`,
      inner,
      depth + 1,
      fields,
      bare,
    );
  }
}

function decodedText(bytes: Uint8Array, decoded: DecodedData): string {
  return decoded.problem ? hex(bytes) : decoded.text;
}

function present(values: Record<string, string | undefined>): Field[] {
  return Object.entries(values).flatMap(([name, value]) =>
    value === undefined ? [] : { name, value, searchable: true },
  );
}

function thrown(type?: string, message = "", frame = ""): Thrown | undefined {
  return type ? { type, message, frame } : undefined;
}

export const DURATION = "@duration_ms";
export const ROUTE = "@route";

export function placeId({ topic, partition, offset }: RecordAddress): string {
  return `${topic}:${partition}:${offset}`;
}

export function parsePlace(id: string | null): RecordAddress | undefined {
  const [, topic, partition, offset] = /^(.+):(\d{1,9}):(\d{1,18})$/.exec(id ?? "") ?? [];
  return topic && offset
    ? { topic, partition: Number(partition), offset: BigInt(offset) }
    : undefined;
}

/** The fields are listed on first use, because a fast tail shows only some of its lines. */
export class Line implements RecordAddress {
  readonly partition: number;
  readonly offset: bigint;
  readonly id: string;
  readonly timestampMs: number;
  readonly key: Uint8Array | undefined;
  readonly value: Uint8Array | undefined;
  readonly headers: SubscribedRecord["headers"];
  readonly leaderEpoch: number;
  #json?: { parsed: object | undefined };
  #fields?: { columns: Field[]; other: Field[]; origin: Field[]; topLevelNames: string[] };

  /** `matches` are the pieces of text that matched the query. Without `core`, the line is plain text. */
  constructor(
    readonly topic: string,
    record: SubscribedRecord,
    readonly matches: readonly string[] = [],
    readonly core?: LogLine,
    /** The fields that the search has asked for. */
    readonly requested: Readonly<Record<string, string>> = {},
    readonly decoding: Decoding = {},
  ) {
    this.partition = record.partition;
    this.offset = record.offset;
    this.id = placeId(this);
    this.timestampMs = Number(record.timestampMs);
    this.key = record.keyForm.case === "key" ? record.keyForm.value : undefined;
    this.value = record.valueForm.case === "value" ? record.valueForm.value : undefined;
    this.headers = record.headers;
    this.leaderEpoch = record.leaderEpoch;
  }

  #listFields() {
    if (this.#fields) return this.#fields;
    const event = this.#event();
    if (event) {
      const other: Field[] = [];
      flatten("", event, 0, other, []);
      this.#fields = { columns: [], other, origin: [], topLevelNames: Object.keys(event) };
      return this.#fields;
    }
    const { time, level, message, service, logger, host, pid, traceId, spanId, exception } =
      this.core ?? {};
    const other: Field[] = [];
    const otherJson = this.core?.otherJson ?? "{}";
    const json = parseJson(otherJson);
    if (json) flatten("", json, 0, other, schema.nested);
    else other.push({ name: "…", value: otherJson, searchable: false });
    const ids = { pid: pid?.toString(), trace_id: traceId, span_id: spanId };
    this.#fields = {
      columns: present({ time, level, message, service }),
      other,
      origin: present({ logger, host, ...ids, exception }),
      topLevelNames: Object.keys(json ?? {}),
    };
    return this.#fields;
  }

  /** An event's fields keep their own names and values, which the rules for logs would change. */
  #event(): object | undefined {
    const json = this.decoding.isEvent ? this.json() : undefined;
    return Array.isArray(json) ? undefined : json;
  }

  /** The value. With a schema, it is decoded, or in hexadecimal if that has failed. */
  get text(): string {
    if (!this.value) return "";
    const { decodedValue } = this.decoding;
    return decodedValue ? decodedText(this.value, decodedValue) : decode(this.value);
  }

  /** Why a value that names a schema cannot be decoded, or an empty text. */
  get problem(): string {
    return this.decoding.decodedValue?.problem ?? "";
  }

  /** The key as a query names it. Undefined if it is null, binary, or cannot be decoded. */
  get keyText(): string | undefined {
    const { decodedKey } = this.decoding;
    if (decodedKey) return decodedKey.problem ? undefined : decodedKey.text;
    return this.key && readableText(this.key);
  }

  /** As `keyText`, but in hexadecimal if the key has no text. */
  get shownKey(): string | undefined {
    return this.keyText ?? (this.key && hex(this.key));
  }

  /** The value, if it is a JSON object or array. */
  json(): object | undefined {
    this.#json ??= { parsed: parseJson(this.text) };
    return this.#json.parsed;
  }

  get isStructured(): boolean {
    if (this.problem) return false;
    return this.#event() !== undefined || (this.core?.structured ?? false);
  }

  /** The duration, if the line is a stored span. */
  get spanMs(): number | undefined {
    if (this.decoding.isEvent) return undefined;
    const start = this.value && SPAN_START.exec(decode(this.value.subarray(0, SPAN_START_BYTES)));
    return start ? Number(start[1]) : undefined;
  }

  /** The core fields under their usual names, and the other fields. */
  get fields(): Field[] {
    const { columns, other, origin } = this.#listFields();
    return [...columns, ...other, ...origin];
  }

  get headerFields(): Field[] {
    const shown = this.headers.filter(({ name }) => name !== STREAM_HEADER);
    return shown.map(({ name, value }) => ({
      name: `headers.${name}`,
      value: value && decode(value),
      searchable: true,
    }));
  }

  get level(): string {
    return this.core?.level ?? "";
  }

  get levelClass(): LevelClass {
    return classOf(this.core?.standardLevel ?? this.level);
  }

  /** Plain text loses its colour codes and final line breaks, which queries ignore too. */
  get message(): string {
    if (this.isStructured) return this.core?.message ?? "";
    const text = this.text.replace(COLOUR, "").replace(/^\ufeff/, "");
    let end = text.length;
    while (text[end - 1] === "\n" || text[end - 1] === "\r") end--;
    return text.slice(0, end);
  }

  /** The message for a row, without a traceback that is part of it. */
  get headline(): string {
    const { message } = this;
    if (!this.exception || (this.traceback && !message.includes(this.traceback.value ?? "")))
      return message;
    const [first = ""] = message.trimStart().split(/\r?\n/, 1);
    return first.replace(TRACEBACK_HEADING, "").trimEnd();
  }

  /** In a chain, the exception that was raised last. */
  get exception(): Thrown | undefined {
    return thrown(this.core?.exceptionType, this.core?.exceptionMessage, this.core?.exceptionFrame);
  }

  /** The root cause of the exception, if it has one. */
  get cause(): Thrown | undefined {
    return thrown(this.core?.causeType, this.core?.causeMessage, this.core?.causeFrame);
  }

  /** The service, or the topic if the line names none. */
  get source(): string {
    return this.core?.service || this.topic;
  }

  get traceback(): Field | undefined {
    return this.#listFields().origin.find(({ name, value }) => name === "exception" && value);
  }

  /** Empty if the line has no trace id, or a placeholder such as `N/A`. */
  get traceId(): string {
    return this.core?.isTraceIdPlaceholder ? "" : (this.core?.traceId ?? "");
  }

  /** The fields that link the lines of one request across services. */
  get traces(): { name: string; value: string }[] {
    const ids = [
      { name: "trace_id", value: this.traceId },
      { name: "request_id", value: this.core?.requestId ?? "" },
    ];
    return ids.filter(({ value }) => value);
  }

  /** The fields to show after the message. Those that matched the query come first. */
  get extras(): Field[] {
    if (!this.isStructured) return [];
    const { columns, other, origin, topLevelNames } = this.#listFields();
    // A match of the service or the level is already visible in its own column.
    const shown = columns.map(({ value }) => value?.toLowerCase());
    const hidden = this.matches.filter((match) => !shown.includes(match.toLowerCase()));
    const isMatch = ({ value }: Field) => hidden.some((match) => value?.includes(match));
    if (this.decoding.isEvent) {
      return other
        .filter(({ name, value }) => name !== "message" || value !== this.message)
        .sort((a, b) => Number(isMatch(b)) - Number(isMatch(a)));
    }
    const isSpan = this.spanMs !== undefined;
    const first = isSpan ? SPAN_FIRST : ["status"];
    const rank = (field: Field) => {
      if (isMatch(field)) return -1;
      if (first.includes(field.name)) return first.indexOf(field.name);
      return first.length + Number(MINOR.includes(field.name));
    };
    const repeatsMessage = ({ name, value }: Field) =>
      REQUEST_FIELDS.includes(name) && value && this.message.includes(value);
    // An attribute named `events` or `links` is the application's own.
    const isSpanBookkeeping = (name: string) =>
      SPAN_BOOKKEEPING.test(name) && topLevelNames.includes(name.split(".")[0] ?? "");
    const isOmitted = ({ name }: Field) =>
      BOOKKEEPING.test(name) ||
      (isSpan && (isSpanBookkeeping(name) || SPAN_OMITTED.includes(name)));
    const hasException = this.exception !== undefined;
    return [...other, ...origin]
      .filter((field) => !repeatsMessage(field))
      .filter((field) => !isOmitted(field) || isMatch(field))
      .filter(({ name }) => !(isSpan && hasException && name === "error"))
      .filter(({ name }) => !(hasException && EXCEPTION_FIELDS.includes(name)))
      .sort((a, b) => rank(a) - rank(b));
  }
}
