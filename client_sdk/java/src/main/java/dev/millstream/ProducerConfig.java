package dev.millstream;

/** The keys of a producer. */
final class ProducerConfig extends ClientConfig {
  private static final int BATCH_BYTES_MAX = 7 << 20;
  // A single record may be larger: brokers accept requests of 15 MiB.
  private static final int RECORD_BYTES_MAX = (15 << 20) - 1024;

  final int lingerMs;
  final int batchBytes;
  final int recordBytesMax;
  final int bufferBytes;
  final int blockMs;
  final int deliveryTimeoutMs;
  // Empty if each topic chooses its hash.
  final String partitioner;

  ProducerConfig(ConfigKeys keys) {
    super(keys);
    lingerMs = keys.number("linger.ms", 0, 0);
    batchBytes = keys.number("batch.size", 256 << 10, 1, BATCH_BYTES_MAX);
    recordBytesMax = keys.number("max.request.size", 1 << 20, 1024, RECORD_BYTES_MAX);
    bufferBytes = keys.number("buffer.memory", 32 << 20, 16 << 10);
    blockMs = keys.number("max.block.ms", 60_000, 0);
    deliveryTimeoutMs = keys.number("delivery.timeout.ms", 120_000, 1);
    keys.choice("acks", "all", "-1");
    keys.choice("enable.idempotence", "true");
    keys.choice("compression.type", "none");
    partitioner =
        keys.has("partitioner")
            ? keys.choice("partitioner", "consistent_random", "murmur2_random")
            : "";
    keys.refuseUnread("producer");
    if (lingerMs >= deliveryTimeoutMs) {
      throw ConfigKeys.invalid("linger.ms must be less than delivery.timeout.ms");
    }
  }
}
