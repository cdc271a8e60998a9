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
import type { ConsumerRecord, TopicPartition } from "./record.js";

/**
 * A rebalance callback. It starts during a poll or `close`, and is awaited before more records are
 * returned. It may seek and commit, but not poll or close. Its `commit()` includes only processed
 * records. If it throws, a poll or `close` fails with `HOOK_FAILED`.
 */
export type PartitionsHook = (partitions: TopicPartition[]) => unknown;

/** The consumer's settings, which use Kafka's names in camel case. */
export interface ConsumerOptions extends ClientOptions {
  /** The topics to read. A topic that does not exist yet is read as soon as it is created. */
  topics: readonly string[];
  /** The consumer group. Default: no group, so the consumer reads all partitions. */
  groupId?: string;
  /** The client id, which appears in group descriptions. Default: `millstream-typescript`. */
  clientId?: string;
  /**
   * Where to start without a committed offset. In a group, `latest` is committed before any record
   * is returned. With `none`, a poll throws, also if the records at the position were deleted.
   * Default: `earliest` with a `groupId`, and `latest` without one.
   */
  autoOffsetReset?: "earliest" | "latest" | "none";
  /** Commit processed records regularly, and before partitions are released. Default: true. */
  enableAutoCommit?: boolean;
  /** The interval between automatic commits. Default: 5 s. */
  autoCommitIntervalMs?: number;
  /** A member that sends no heartbeat for this long loses its partitions. Default: 10 s. */
  sessionTimeoutMs?: number;
  /**
   * A member that does not poll for this long makes an automatic commit, and leaves its group until
   * it polls again. Default: 5 minutes.
   */
  maxPollIntervalMs?: number;
  /** The maximum number of records that a poll returns. Default: 500. */
  maxPollRecords?: number;
  /** The bytes to prefetch, plus at most one message per partition. Default: 16 MiB. */
  fetchMaxBytes?: number;
  /** The timeout of a commit, including all retries. Default: 1 minute. */
  defaultApiTimeoutMs?: number;
  /** Called before the first record of newly assigned partitions. Use it to seek. */
  onAssign?: PartitionsHook;
  /** Called before partitions are revoked. Use it to finish processing and commit. */
  onRevoke?: PartitionsHook;
  /** Called instead of `onRevoke` when other members may already own the partitions. */
  onLost?: PartitionsHook;
}

/** The options of one poll. */
export interface PollOptions extends WaitOptions {
  /** Return an empty result after this time. Default: wait until records are available. */
  timeoutMs?: number;
}

/** The options of one commit. */
export interface CommitOptions extends WaitOptions {
  /**
   * Commit only these records, and all earlier records of their partitions. They must be the
   * objects that this consumer returned, and `enableAutoCommit` must be false. A record is skipped
   * if its partition has since been revoked, lost or moved to another position.
   */
  records?: readonly ConsumerRecord[];
}

export const COMMIT_RULES: Rules<CommitOptions> = {
  signal: SIGNAL,
  records: ["an array of records", Array.isArray],
};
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
  const given = checked("INVALID_CONFIG", "a consumer's options", options, RULES, ["topics"]);
  return {
    ...CLIENT_DEFAULTS,
    clientId: "millstream-typescript",
    autoOffsetReset: given.groupId ? ("earliest" as const) : ("latest" as const),
    enableAutoCommit: true,
    autoCommitIntervalMs: 5_000,
    sessionTimeoutMs: 10_000,
    maxPollIntervalMs: 300_000,
    maxPollRecords: 500,
    fetchMaxBytes: 16 * 1024 * 1024,
    defaultApiTimeoutMs: 60_000,
    ...given,
    topics: [...new Set(options.topics)],
  };
}
