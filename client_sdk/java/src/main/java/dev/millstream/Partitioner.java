package dev.millstream;

import dev.millstream.v1.KeyPartitioner;
import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.Topic;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.zip.CRC32;

/** Chooses partitions as all other SDKs and the brokers do. */
final class Partitioner {
  private final int batchBytes;
  private final Map<String, Long> keylessBytes = new HashMap<>();
  private final int first = ThreadLocalRandom.current().nextInt(Integer.MAX_VALUE);

  Partitioner(int batchBytes) {
    this.batchBytes = batchBytes;
  }

  int choose(Topic topic, PublishRecord record) {
    if (record.getKey().isEmpty()) {
      long sent = keylessBytes.getOrDefault(topic.getName(), 0L);
      // One step at most, or large records of one size could leave partitions out.
      keylessBytes.put(topic.getName(), sent + Math.min(batchBytes, record.getSerializedSize()));
      return (int) ((first + sent / batchBytes) % topic.getPartitionsCount());
    }
    if (topic.getKeyPartitioner() != KeyPartitioner.KEY_PARTITIONER_CRC32
        && topic.getKeyPartitioner() != KeyPartitioner.KEY_PARTITIONER_UNSPECIFIED) {
      throw new MillstreamException(
          "UNSUPPORTED", "this SDK does not know the key partitioner of topic " + topic.getName());
    }
    CRC32 crc = new CRC32();
    crc.update(record.getKey().toByteArray());
    return (int) (crc.getValue() % topic.getPartitionsCount());
  }
}
