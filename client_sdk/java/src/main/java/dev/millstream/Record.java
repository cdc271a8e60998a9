package dev.millstream;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.millstream.v1.SubscribedRecord;
import java.util.ArrayList;
import java.util.List;

/**
 * A record that was read. Import it by name: a wildcard import clashes with {@link
 * java.lang.Record}.
 *
 * @param topic name of the topic
 * @param partition number of the partition
 * @param offset offset of the record in its partition
 * @param timestampMs milliseconds since the Unix epoch
 * @param key may be null
 * @param value may be null
 * @param headers in the order in which they were sent
 */
public record Record(
    String topic,
    int partition,
    long offset,
    long timestampMs,
    byte[] key,
    byte[] value,
    List<Header> headers) {
  /** Returns the key decoded as UTF-8, or null. */
  public String keyText() {
    return key == null ? null : new String(key, UTF_8);
  }

  /** Returns the value decoded as UTF-8, or null. */
  public String valueText() {
    return value == null ? null : new String(value, UTF_8);
  }

  static Record of(String topic, SubscribedRecord wire, Progress progress) {
    List<Header> headers = new ArrayList<>();
    for (var one : wire.getHeadersList()) {
      headers.add(new Header(one.getName(), one.hasValue() ? one.getValue().toByteArray() : null));
    }
    return new Record(
        topic,
        wire.getPartition(),
        wire.getOffset(),
        wire.getTimestampMs(),
        wire.hasKey() ? wire.getKey().toByteArray() : null,
        wire.hasValue() ? wire.getValue().toByteArray() : null,
        new Origin(List.copyOf(headers), progress, wire));
  }
}
