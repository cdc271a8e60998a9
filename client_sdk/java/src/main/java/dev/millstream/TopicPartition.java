package dev.millstream;

/**
 * One partition of a topic.
 *
 * @param topic name of the topic
 * @param partition number of the partition, from 0
 */
public record TopicPartition(String topic, int partition) {
  @Override
  public String toString() {
    return topic + "-" + partition;
  }
}
