/** The options of a producer. */

import { MillstreamError } from "../client/error.js";
import { CLIENT_DEFAULTS, CLIENT_RULES, type ClientOptions } from "../client/options.js";
import { checked, integer, type Rules } from "../client/validation.js";

const MIB = 1024 * 1024;

/** The producer's settings, which use Kafka's names in camel case. */
export interface ProducerOptions extends ClientOptions {
  /** How long a batch waits for more records. Default: 0, which is one event loop iteration. */
  lingerMs?: number;
  /** A batch is sent when it has this many bytes. Default: 256 KiB. */
  batchSize?: number;
  /** The maximum size of a record in bytes, including its key and headers. Default: 1 MiB. */
  maxRequestSize?: number;
  /** The maximum total size of unacknowledged records in bytes. Default: 32 MiB. */
  bufferMemory?: number;
  /** A batch fails if it is not acknowledged this long after its first send. Default: 2 minutes. */
  deliveryTimeoutMs?: number;
  /**
   * The hash that maps keys to partitions: librdkafka's CRC-32, or the murmur2 of Kafka's Java
   * client. Default: the topic's hash.
   */
  partitioner?: "consistent_random" | "murmur2_random";
}

const RULES: Rules<ProducerOptions> = {
  ...CLIENT_RULES,
  lingerMs: integer(0),
  batchSize: integer(1, 4 * MIB),
  maxRequestSize: integer(1024, 15 * MIB - 1024),
  bufferMemory: integer(16 * 1024),
  deliveryTimeoutMs: integer(1),
  partitioner: [
    '"consistent_random" or "murmur2_random"',
    (value) => value === "consistent_random" || value === "murmur2_random",
  ],
};

export type ProducerSettings = ReturnType<typeof producerSettings>;

export function producerSettings(options: ProducerOptions) {
  const settings = {
    ...CLIENT_DEFAULTS,
    lingerMs: 0,
    batchSize: MIB / 4,
    maxRequestSize: MIB,
    bufferMemory: 32 * MIB,
    deliveryTimeoutMs: 120_000,
    ...checked("INVALID_CONFIG", "a producer's options", options, RULES),
  };
  if (settings.lingerMs >= settings.deliveryTimeoutMs) {
    throw new MillstreamError("INVALID_CONFIG", "lingerMs must be less than deliveryTimeoutMs");
  }
  return settings;
}
