/** The options of a consumer. */

import {
  CLIENT_DEFAULTS,
  CLIENT_RULES,
  type ClientOptions,
  type WaitOptions,
} from "../client/options.js";
import {
  checked,
  integer,
  type Rule,
  type Rules,
  SIGNAL,
  TEXT,
  TOPIC,
} from "../client/validation.js";
import type { TopicPartition } from "./record.js";

/**
 * Starts in a poll or in `close`, and is awaited before more records are handed out. It may commit
 * and seek, but not poll or close. What it throws comes out of a poll or `close` as `HOOK_FAILED`.
 */
export type PartitionsHook = (partitions: TopicPartition[]) => unknown;

/** Kafka's keys, in camel case. */
export interface ConsumerOptions extends ClientOptions {
  /** The topics to read. One that does not exist is waited for. */
  topics: readonly string[];
  /** The group that shares partitions and stores offsets. Default: none, all partitions are read. */
  groupId?: string;
  /** The name of this member in descriptions of its group. Default: `millstream-typescript`. */
  clientId?: string;
  /** Where to read without a valid offset; with `none` a poll throws. Default: `latest`. */
  autoOffsetReset?: "earliest" | "latest" | "none";
  /** Commit processed records regularly, and before partitions are released. Default: true. */
  enableAutoCommit?: boolean;
  /** Default: 5 s. */
  autoCommitIntervalMs?: number;
  /** A member that is silent for this long loses its partitions. Default: 10 s. */
  sessionTimeoutMs?: number;
  /** A member that does not poll for this long leaves until it does. Default: 5 minutes. */
  maxPollIntervalMs?: number;
  /** The most records that a poll returns. Default: 500. */
  maxPollRecords?: number;
  /** Bytes that are read ahead, plus at most one message per partition. Default: 16 MiB. */
  fetchMaxBytes?: number;
  /** The time limit of a commit with all its retries. Default: 1 minute. */
  defaultApiTimeoutMs?: number;
  /** Called before the first record of these partitions: the place to seek. */
  onAssign?: PartitionsHook;
  /** Called while these partitions are still owned: the place to finish work and commit. */
  onRevoke?: PartitionsHook;
  /** Called in place of `onRevoke` when others may own these partitions already. */
  onLost?: PartitionsHook;
}

/** The options of one poll. */
export interface PollOptions extends WaitOptions {
  /** Return no records after this time. Default: wait until there are some. */
  timeoutMs?: number;
}

export const POLL_RULES: Rules<PollOptions> = { signal: SIGNAL, timeoutMs: integer(0) };

const HOOK: Rule = ["a function", (value) => typeof value === "function"];
const RULES: Rules<ConsumerOptions> = {
  ...CLIENT_RULES,
  topics: [
    `an array of one or more topics, each ${TOPIC[0]}`,
    (value) => Array.isArray(value) && value.length > 0 && value.every(TOPIC[1]),
  ],
  groupId: TEXT,
  clientId: TEXT,
  autoOffsetReset: [
    '"earliest", "latest" or "none"',
    (value) => value === "earliest" || value === "latest" || value === "none",
  ],
  enableAutoCommit: ["true or false", (value) => typeof value === "boolean"],
  autoCommitIntervalMs: integer(1),
  sessionTimeoutMs: integer(1000),
  maxPollIntervalMs: integer(1000),
  maxPollRecords: integer(1),
  fetchMaxBytes: integer(1024),
  defaultApiTimeoutMs: integer(1),
  onAssign: HOOK,
  onRevoke: HOOK,
  onLost: HOOK,
};

export type ConsumerSettings = ReturnType<typeof consumerSettings>;

export function consumerSettings(options: ConsumerOptions) {
  return {
    ...CLIENT_DEFAULTS,
    clientId: "millstream-typescript",
    autoOffsetReset: "latest" as const,
    enableAutoCommit: true,
    autoCommitIntervalMs: 5_000,
    sessionTimeoutMs: 10_000,
    maxPollIntervalMs: 300_000,
    maxPollRecords: 500,
    fetchMaxBytes: 16 * 1024 * 1024,
    defaultApiTimeoutMs: 60_000,
    ...checked("INVALID_CONFIG", "a consumer's options", options, RULES, ["topics"]),
    topics: [...new Set(options.topics)],
  };
}
