package dev.millstream;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import dev.millstream.v1.PublishRecord;
import java.util.Objects;

/**
 * Builds a record to send: {@code ProducerRecord.to("orders").key("7").value("paid")}. Arrays are
 * copied, and changes after a send do not affect what was sent.
 */
public final class ProducerRecord {
  final String topic;
  Integer partition;
  private final PublishRecord.Builder wire = PublishRecord.newBuilder();

  private ProducerRecord(String topic) {
    this.topic = Objects.requireNonNull(topic, "topic");
  }

  /** Returns a record for this topic, with a null key and a null value. */
  public static ProducerRecord to(String topic) {
    return new ProducerRecord(topic);
  }

  /**
   * Sets the key, which may be null. Equal keys go to the same partition. The hash CRC-32 treats an
   * empty key as null.
   */
  public ProducerRecord key(byte[] key) {
    if (key == null) {
      wire.clearKey();
    } else {
      wire.setKey(ByteString.copyFrom(key));
    }
    return this;
  }

  /** Sets the key as UTF-8. */
  public ProducerRecord key(String key) {
    return key(key == null ? null : key.getBytes(UTF_8));
  }

  /** Sets the value, which may be null. */
  public ProducerRecord value(byte[] value) {
    if (value == null) {
      wire.clearValue();
    } else {
      wire.setValue(ByteString.copyFrom(value));
    }
    return this;
  }

  /** Sets the value as UTF-8. */
  public ProducerRecord value(String value) {
    return value(value == null ? null : value.getBytes(UTF_8));
  }

  /** Adds a header, whose value may be null. */
  public ProducerRecord header(String name, byte[] value) {
    var header = dev.millstream.v1.Header.newBuilder().setName(name);
    wire.addHeaders(value == null ? header : header.setValue(ByteString.copyFrom(value)));
    return this;
  }

  /** Sets the partition, regardless of the key. */
  public ProducerRecord partition(int number) {
    if (number < 0) {
      throw new IllegalArgumentException("a partition cannot be negative: " + number);
    }
    partition = number;
    return this;
  }

  /**
   * Sets the timestamp in milliseconds since the Unix epoch. The default is the time of the send.
   */
  public ProducerRecord timestampMs(long timestampMs) {
    if (timestampMs < 0) {
      throw new IllegalArgumentException("a timestamp cannot be negative: " + timestampMs);
    }
    wire.setTimestampMs(timestampMs);
    return this;
  }

  PublishRecord stamped() {
    return wire.hasTimestampMs()
        ? wire.build()
        : wire.clone().setTimestampMs(System.currentTimeMillis()).build();
  }
}
