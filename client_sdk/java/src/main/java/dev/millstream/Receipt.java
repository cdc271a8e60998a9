package dev.millstream;

import java.util.OptionalLong;

/**
 * Where a record is stored.
 *
 * @param topic name of the topic
 * @param partition number of the partition
 * @param offset empty if the send was a duplicate whose offset the broker no longer knows
 * @param timestampMs milliseconds since the Unix epoch
 */
public record Receipt(String topic, int partition, OptionalLong offset, long timestampMs) {}
