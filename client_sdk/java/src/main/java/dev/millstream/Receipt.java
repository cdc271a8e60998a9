package dev.millstream;

import java.util.OptionalLong;

/**
 * Where a record is stored.
 *
 * @param topic name of the topic
 * @param partition number of the partition
 * @param offset empty if an earlier attempt stored the record and the broker forgot where
 * @param timestampMs milliseconds since 1970 UTC
 */
public record Receipt(String topic, int partition, OptionalLong offset, long timestampMs) {}
