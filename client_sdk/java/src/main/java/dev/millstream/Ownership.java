package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.TopicPartitions;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * The partitions that a consumer has, and those that it should have.
 *
 * <p>A partition is read at once, but in use only after a poll has told the application. It stays
 * in use until a poll releases it, and is owned until its last commit is answered (invariant 25).
 */
final class Ownership {
  // Were in use when the session ended, and the application has not been told yet.
  final Set<TopicPartition> lost = new HashSet<>();
  // The coordinator has to hear of a change.
  boolean changed;
  final Denials denials = new Denials();
  private final ConsumerConfig config;
  private final Brokers brokers;
  private final Cluster cluster;
  private final Map<TopicPartition, PartitionReader> readers = new HashMap<>();
  // In the order of their turns in a poll.
  private final Set<PartitionReader> inUse = new LinkedHashSet<>();
  private final Map<PartitionReader, Long> releaseByMs = new HashMap<>();
  private final Map<TopicPartition, PartitionReader.Visit> visits = new HashMap<>();
  private Map<TopicPartition, ByteString> target = Map.of();
  private boolean assignedBefore;

  Ownership(ConsumerConfig config, Brokers brokers, Cluster cluster) {
    this.config = config;
    this.brokers = brokers;
    this.cluster = cluster;
  }

  static Set<TopicPartition> names(Collection<PartitionReader> some) {
    return some.stream().map(reader -> reader.name).collect(Collectors.toUnmodifiableSet());
  }

  Collection<PartitionReader> owned() {
    return readers.values();
  }

  List<PartitionReader> inUse() {
    return List.copyOf(inUse);
  }

  /** Null if the partition is not owned, or is released already. */
  PartitionReader reader(TopicPartition name) {
    PartitionReader reader = readers.get(name);
    return releaseByMs.containsKey(reader) ? null : reader;
  }

  List<PartitionReader> arriving() {
    return owned().stream()
        .filter(reader -> !inUse.contains(reader) && !releaseByMs.containsKey(reader))
        .toList();
  }

  List<PartitionReader> leaving() {
    return inUse.stream().filter(reader -> !wanted(reader)).toList();
  }

  boolean hasNews() {
    return inUse.stream().anyMatch(reader -> reader.hasNews() || !wanted(reader))
        || denials.hasNews()
        || !lost.isEmpty()
        || !arriving().isEmpty();
  }

  List<TopicPartitions> toWire() {
    Map<ByteString, TopicPartitions.Builder> topics = new HashMap<>();
    for (PartitionReader reader : owned()) {
      topics
          .computeIfAbsent(reader.topicId, id -> TopicPartitions.newBuilder())
          .mergeFrom(reader.toWire());
    }
    return topics.values().stream().map(TopicPartitions.Builder::build).toList();
  }

  void assign(Map<TopicPartition, ByteString> topicIds) {
    target = topicIds;
    dropUnwanted();
    assignedBefore = true;
  }

  void use(List<PartitionReader> some) {
    inUse.addAll(some);
  }

  /** Lets the next poll announce the partitions again. */
  void postpone(List<PartitionReader> some) {
    some.forEach(inUse::remove);
    dropUnwanted();
    brokers.loop.wake();
  }

  void markProcessed() {
    inUse.forEach(reader -> reader.progress.markProcessed());
  }

  List<Record> takeRecords() {
    // Failures first: one that is thrown later would take records with it.
    denials.throwNext();
    inUse.forEach(PartitionReader::throwFailure);
    List<Record> records = new ArrayList<>();
    for (PartitionReader reader : inUse()) {
      if (records.size() < config.pollRecords) {
        reader.drainTo(records);
        inUse.remove(reader);
        inUse.add(reader);
      }
    }
    return records;
  }

  void release(List<PartitionReader> some, boolean commit) {
    for (PartitionReader reader : some) {
      if (inUse.remove(reader)) {
        reader.disconnect();
        if (commit) {
          reader.progress.commitProcessed();
        }
        releaseByMs.put(reader, EventLoop.nowMs() + config.apiTimeoutMs);
      }
    }
    brokers.loop.wake();
  }

  boolean releasing() {
    return !releaseByMs.isEmpty();
  }

  void lose(MillstreamException cause) {
    if (!inUse.isEmpty() || releasing()) {
      Warnings.always("lost the partitions in group " + config.groupId + ": " + cause.getMessage());
    }
    lost.addAll(names(inUse));
    target = Map.of();
    for (PartitionReader reader : List.copyOf(owned())) {
      if (reader.progress.toCommit != null) {
        reader.progress.toCommit = null;
        reader.progress.commitError = cause.withIndeterminate(true);
      }
      drop(reader);
    }
  }

  void advance() {
    if (releasing()) {
      for (PartitionReader reader : List.copyOf(releaseByMs.keySet())) {
        if (reader.progress.toCommit == null || brokers.loop.due(releaseByMs.get(reader))) {
          drop(reader);
        }
      }
      addMissing();
    }
    for (PartitionReader reader : owned()) {
      if (wanted(reader) && !releaseByMs.containsKey(reader)) {
        reader.advance(config.fetchBytes / readers.size());
      }
    }
  }

  private boolean wanted(PartitionReader reader) {
    return reader.topicId.equals(target.get(reader.name));
  }

  private void dropUnwanted() {
    arriving().stream().filter(reader -> !wanted(reader)).forEach(this::drop);
    addMissing();
  }

  private void addMissing() {
    target.forEach(
        (name, topicId) -> {
          if (!readers.containsKey(name)) {
            var reader =
                new PartitionReader(name, topicId, config, brokers, cluster, visits, denials);
            if (assignedBefore && !config.inGroup()) {
              reader.startLate();
            }
            readers.put(name, reader);
            changed = true;
          }
        });
  }

  private void drop(PartitionReader reader) {
    reader.disconnect();
    readers.remove(reader.name);
    inUse.remove(reader);
    releaseByMs.remove(reader);
    changed = true;
  }
}
