/** A record as a log line. Fields are found in the same places as in the broker's queries. */

import type { SubscribedRecord } from "@millstream/v1/broker_service_pb";
import { classOf, type LevelClass, usualName } from "./levels";
import schema from "./schema.json";

export interface Field {
  /** The name in a query, such as `http.method` or `headers.host`. */
  name: string;
  /** Undefined for null. */
  value: string | undefined;
  /** False for an empty object or array, and for a value that is nested too deeply. */
  searchable: boolean;
}

/** Where a record is stored. */
export interface Place {
  topic: string;
  partition: number;
  offset: bigint;
}

const PAIR = /(?<![\w.-])([\w.-]+)=(?:"([^"]*)"|(\S*))/g;
const LONG_NUMBER = /[:,[]\s*-?[\d.]{16}/;
const DEPTH_MAX = 16;
const SHALLOW_LENGTH_MAX = 2_000;
const FIELDS_MAX = 500;
const ALIASES: Record<string, string[]> = schema.aliases;
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });
// JSON.parse rounds numbers with more than 15 digits, such as ids. Current browsers can keep them.
const exactJson = JSON as JSON & {
  rawJSON?: (text: string) => unknown;
  isRawJSON?: (value: unknown) => boolean;
};

export function decode(bytes: Uint8Array): string {
  return DECODER.decode(bytes);
}

function keepDigits(_: string, value: unknown, context?: { source?: string }): unknown {
  const isRounded = typeof value === "number" && context?.source !== String(value);
  return (isRounded && context?.source && exactJson.rawJSON?.(context.source)) || value;
}

/** Returns undefined if the text is not a JSON object or array. */
function parseJson(text: string): object | undefined {
  if (!/^\s*[{[]/.test(text)) return undefined;
  try {
    const json = JSON.parse(text, LONG_NUMBER.test(text) ? keepDigits : undefined);
    // A value that is nested too deeply to be written again is treated as text.
    if (text.length > SHALLOW_LENGTH_MAX) JSON.stringify(json);
    return json;
  } catch {
    return undefined;
  }
}

function flatten(name: string, value: unknown, depth: number, fields: Field[]): void {
  if (fields.length >= FIELDS_MAX) return;
  if (typeof value !== "object" || value === null || exactJson.isRawJSON?.(value)) {
    const text = typeof value === "string" ? value : JSON.stringify(value);
    fields.push({ name, value: value === null ? undefined : text, searchable: true });
    return;
  }
  const entries = Object.entries(value);
  if (depth && (!entries.length || depth > DEPTH_MAX)) {
    fields.push({ name, value: entries.length ? "…" : JSON.stringify(value), searchable: false });
    return;
  }
  for (const [key, inner] of entries) {
    // An array stands for each of its elements.
    flatten(Array.isArray(value) ? name : depth ? `${name}.${key}` : key, inner, depth + 1, fields);
  }
}

export function placeId({ topic, partition, offset }: Place): string {
  return `${topic}:${partition}:${offset}`;
}

export function parsePlace(id: string | null): Place | undefined {
  const [, topic, partition, offset] = /^(.+):(\d{1,9}):(\d{1,18})$/.exec(id ?? "") ?? [];
  return topic && offset
    ? { topic, partition: Number(partition), offset: BigInt(offset) }
    : undefined;
}

/** The value is parsed on first use, because a fast tail shows only some of its lines. */
export class Line implements Place {
  readonly partition: number;
  readonly offset: bigint;
  readonly id: string;
  readonly timestampMs: number;
  readonly key: Uint8Array | undefined;
  readonly value: Uint8Array | undefined;
  readonly headers: SubscribedRecord["headers"];
  readonly leaderEpoch: number;
  #parsed?: { text: string; json: object | undefined; fields: Field[] };

  /** `matches` are the pieces of text that matched the query. */
  constructor(
    readonly topic: string,
    record: SubscribedRecord,
    readonly matches: readonly string[] = [],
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

  #parse() {
    if (this.#parsed) return this.#parsed;
    const text = this.value ? decode(this.value) : "";
    const json = parseJson(text);
    const fields: Field[] = [];
    if (json && !Array.isArray(json)) flatten("", json, 0, fields);
    else {
      for (const [, name = "", quoted, plain] of text.matchAll(PAIR)) {
        if (fields.push({ name, value: quoted ?? plain, searchable: true }) >= FIELDS_MAX) break;
      }
    }
    this.#parsed = { text, json, fields };
    return this.#parsed;
  }

  get text(): string {
    return this.#parse().text;
  }

  /** The parsed value, if it is a JSON object or array. */
  get json(): object | undefined {
    return this.#parse().json;
  }

  get isStructured(): boolean {
    return this.json !== undefined && !Array.isArray(this.json);
  }

  /** The fields of a JSON object, or the `name=value` pairs of any other text. */
  get fields(): Field[] {
    return this.#parse().fields;
  }

  get headerFields(): Field[] {
    return this.headers.map(({ name, value }) => ({
      name: `headers.${name}`,
      value: value && decode(value),
      searchable: true,
    }));
  }

  /** Finds a core field, such as `service`, also under the names that other senders give it. */
  core(name: string): Field | undefined {
    for (const alias of [name, ...(ALIASES[name] ?? [])]) {
      const names = [
        alias,
        ...schema.nested.map((outer) => `${outer}.${alias}`),
        `message.${alias}`,
      ];
      for (const wanted of names) {
        const field = this.fields.find((one) => one.name === wanted && one.searchable && one.value);
        if (field) return field;
      }
      const header = this.headerFields.find((one) => one.name === `headers.${alias}` && one.value);
      if (header) return header;
    }
    return undefined;
  }

  get level(): string {
    return usualName(this.core("level")?.value ?? "");
  }

  get levelClass(): LevelClass {
    return classOf(this.level);
  }

  get message(): string {
    return this.isStructured ? (this.core("message")?.value ?? "") : this.text;
  }

  /** The service, or the topic if the line names none. */
  get source(): string {
    return this.core("service")?.value ?? this.topic;
  }

  get traceback(): Field | undefined {
    const field = this.core("exception");
    // `"exc_info": true` is only a flag.
    return field && !["true", "false"].includes(field.value ?? "") ? field : undefined;
  }

  /** The field that links the lines of one request across services. */
  get trace(): { name: string; value: string } | undefined {
    for (const name of ["trace_id", "request_id"]) {
      const value = this.core(name)?.value;
      if (value) return { name, value };
    }
    return undefined;
  }

  /** The fields to show after the message. Those that matched the query come first. */
  get extras(): Field[] {
    if (!this.isStructured) return [];
    const shown = ["message", "level", "service", "time"].map((name) => this.core(name));
    const routine = [
      "exception",
      "host",
      "logger",
      "pid",
      "trace_id",
      "span_id",
      "severity_number",
    ];
    const last = routine.map((name) => this.core(name));
    // A match of the service or the level is already visible in its own column.
    const hidden = this.matches.filter((match) => !shown.some((field) => field?.value === match));
    const rank = (field: Field) => {
      if (hidden.some((match) => field.value?.includes(match))) return 0;
      return last.includes(field) ? 2 : 1;
    };
    return this.fields.filter((field) => !shown.includes(field)).sort((a, b) => rank(a) - rank(b));
  }
}
