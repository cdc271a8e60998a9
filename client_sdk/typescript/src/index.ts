/** The public interface. The generated code is exported as `@millstream/client/v1/*`. */

export { MillstreamError, type Reason } from "./client/error.js";
export type {
  ClientOptions,
  CredentialOptions,
  Logger,
  TlsOptions,
  TokenCallback,
  TokenResult,
  WaitOptions,
} from "./client/options.js";
export { Consumer } from "./consumer/consumer.js";
export type {
  CommitOptions,
  ConsumerOptions,
  PartitionsHook,
  PollOptions,
} from "./consumer/options.js";
export type { ConsumerRecord, SeekTarget, TopicPartition } from "./consumer/record.js";
export type { SendResult } from "./producer/delivery.js";
export type { ProducerOptions } from "./producer/options.js";
export { Producer } from "./producer/producer.js";
export type { Bytes, ProducerRecord } from "./producer/record.js";
