package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.KeyPartitioner;
import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.Topic;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.zip.CRC32;

/** Chooses partitions as all other SDKs and the brokers do. */
final class Partitioner {
  // Kafka's default batch.size. With the larger default here, small jobs would not spread.
  private static final int RUN_BYTES_MAX = 16 << 10;
  private static final int MURMUR2_SEED = 0x9747b28c;
  private static final int MURMUR2_FACTOR = 0x5bd1e995;

  private final ProducerConfig config;
  private final Predicate<TopicPartition> hasPendingRecords;
  private final Map<String, Run> runs = new HashMap<>();

  /** The partition that currently receives a topic's keyless records. */
  private static final class Run {
    int partition = ThreadLocalRandom.current().nextInt(Integer.MAX_VALUE);
    int bytes;
  }

  Partitioner(ProducerConfig config, Predicate<TopicPartition> hasPendingRecords) {
    this.config = config;
    this.hasPendingRecords = hasPendingRecords;
  }

  /** Returns whether the key of a record determines its partition. */
  boolean hashes(Topic topic, PublishRecord record) {
    return record.hasKey() && (usesMurmur2(topic) || !record.getKey().isEmpty());
  }

  int choose(Topic topic, PublishRecord record) {
    if (!hashes(topic, record)) {
      return chooseAny(topic, record.getSerializedSize());
    }
    ByteString key = record.getKey();
    long hash = usesMurmur2(topic) ? murmur2(key) & Integer.MAX_VALUE : crc32(key);
    return (int) (hash % topic.getPartitionsCount());
  }

  /** Returns whether two topics map each key to the same partition. */
  static boolean agree(Topic one, Topic other) {
    return one.getPartitionsCount() == other.getPartitionsCount()
        && one.getKeyPartitionerValue() == other.getKeyPartitionerValue();
  }

  /**
   * Stays with a partition only while records can share a request, so the records of a program that
   * waits for each receipt go to all partitions in turn. Prefers partitions with a leader.
   */
  private int chooseAny(Topic topic, int bytes) {
    Run run = runs.computeIfAbsent(topic.getName(), _ -> new Run());
    int count = topic.getPartitionsCount();
    run.partition %= count;
    if (run.bytes >= Math.min(config.batchBytes, RUN_BYTES_MAX)
        || !hasPendingRecords.test(new TopicPartition(topic.getName(), run.partition))) {
      run.bytes = 0;
      int skipped = 0;
      do {
        run.partition = (run.partition + 1) % count;
      } while (!topic.getPartitions(run.partition).hasLeaderId() && skipped++ < count);
    }
    run.bytes += bytes;
    return run.partition;
  }

  private boolean usesMurmur2(Topic topic) {
    if (!config.partitioner.isEmpty()) {
      return config.partitioner.equals("murmur2_random");
    }
    if (topic.getKeyPartitioner() == KeyPartitioner.UNRECOGNIZED) {
      throw new MillstreamException(
          "UNSUPPORTED", "this SDK does not know the key partitioner of topic " + topic.getName());
    }
    return topic.getKeyPartitioner() == KeyPartitioner.KEY_PARTITIONER_MURMUR2;
  }

  private static long crc32(ByteString key) {
    CRC32 crc = new CRC32();
    crc.update(key.toByteArray());
    return crc.getValue();
  }

  /** Austin Appleby's MurmurHash2, with Kafka's seed. */
  private static int murmur2(ByteString key) {
    ByteBuffer bytes = key.asReadOnlyByteBuffer().order(ByteOrder.LITTLE_ENDIAN);
    int hash = MURMUR2_SEED ^ key.size();
    while (bytes.remaining() >= Integer.BYTES) {
      int word = bytes.getInt() * MURMUR2_FACTOR;
      hash = (hash * MURMUR2_FACTOR) ^ ((word ^ (word >>> 24)) * MURMUR2_FACTOR);
    }
    if (bytes.hasRemaining()) {
      for (int shift = 0; bytes.hasRemaining(); shift += Byte.SIZE) {
        hash ^= Byte.toUnsignedInt(bytes.get()) << shift;
      }
      hash *= MURMUR2_FACTOR;
    }
    hash = (hash ^ (hash >>> 13)) * MURMUR2_FACTOR;
    return hash ^ (hash >>> 15);
  }
}
