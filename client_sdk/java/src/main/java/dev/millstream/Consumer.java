package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.Topic;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/**
 * Reads records from topics. With a {@code group.id}, it shares their partitions with the other
 * members of the group. Otherwise it reads all partitions.
 *
 * <p>Records count as processed at the next {@link #poll} or {@link #commit()}, and only processed
 * records are committed. Therefore poll and process in one thread, or turn automatic commits off
 * and use {@link #commit(Collection)}. Another thread may stop the consumer with an interrupt or
 * with {@link #close}.
 */
public final class Consumer implements AutoCloseable {
  private final EventLoop loop = new EventLoop();
  private final ConsumerConfig config;
  private final List<String> topics;
  private final RebalanceListener listener;
  private final Cluster cluster;
  private final Ownership ownership;
  private final Map<String, ByteString> topicIds = new HashMap<>();
  // Null without a group.
  private final GroupSession session;
  // When to report the denials of the watch again.
  private long watchDenialsAtMs;
  private boolean polling;
  // The thread that has called close, or null.
  private Thread closer;

  /** Builds a consumer. */
  public static final class Builder extends ClientBuilder<Builder> {
    private List<String> topics = List.of();
    private RebalanceListener listener = (consumer, partitions) -> {};

    private Builder() {}

    @Override
    Builder self() {
      return this;
    }

    /**
     * Sets the topics to read. A topic that does not exist yet is read as soon as it is created.
     */
    public Builder topics(String... names) {
      return topics(List.of(names));
    }

    /** Sets the topics to read. */
    public Builder topics(Collection<String> names) {
      topics = List.copyOf(new LinkedHashSet<>(names));
      return this;
    }

    /** Sets {@code group.id}. */
    public Builder groupId(String id) {
      return set("group.id", id);
    }

    /** Sets the listener that is notified when partitions are assigned, revoked or lost. */
    public Builder rebalanceListener(RebalanceListener rebalanceListener) {
      listener = Objects.requireNonNull(rebalanceListener);
      return this;
    }

    /**
     * Creates the consumer, which connects and joins its group in the background.
     *
     * @throws MillstreamException {@code INVALID_CONFIG}
     */
    public Consumer build() {
      if (topics.isEmpty()) {
        throw ConfigKeys.invalid("a consumer needs at least one topic");
      }
      var config = new ConsumerConfig(new ConfigKeys(keys, tokenCallback));
      return new Consumer(config, topics, listener);
    }
  }

  private Consumer(ConsumerConfig config, List<String> topics, RebalanceListener listener) {
    this.config = config;
    this.topics = topics;
    this.listener = listener;
    Brokers brokers = new Brokers(loop, config);
    cluster = new Cluster(brokers, this::topicsChanged, this::dropPositions);
    cluster.watch(topics);
    ownership = new Ownership(config, brokers, cluster);
    session =
        config.inGroup() ? new GroupSession(config, brokers, cluster, topics, ownership) : null;
    loop.start("millstream-consumer", this::advance, brokers::close, () -> {});
  }

  /** Returns a builder with the default configuration. */
  public static Builder builder() {
    return new Builder();
  }

  /**
   * Returns up to {@code max.poll.records} records as soon as any are available, or an empty list
   * after the timeout. Temporary errors are logged and retried. A poll that throws consumes no
   * records.
   *
   * <p>While a permission is missing or the login fails, one poll every few seconds throws {@code
   * PERMISSION_DENIED} or {@code UNAUTHENTICATED}. Keep polling: the other polls return the records
   * of the permitted topics, and the consumer resumes when the permission or a valid token is back.
   *
   * @throws MillstreamException for a non-retriable error, {@code INTERRUPTED} or {@code CLOSED}
   */
  public List<Record> poll(Duration timeout) {
    long timeoutMs = Math.min(TimeUnit.MILLISECONDS.convert(timeout), EventLoop.NEVER / 2);
    long deadlineMs = EventLoop.nowMs() + Math.max(0, timeoutMs);
    // First, because the interrupt may have cut the processing of the last records short.
    EventLoop.checkInterrupt();
    synchronized (loop) {
      checkOpen();
      if (polling) {
        throw new IllegalStateException("another poll is in progress");
      }
      polling = true;
      ownership.markProcessed();
    }
    try {
      while (true) {
        Runnable notice;
        synchronized (loop) {
          awaitNews(deadlineMs);
          notice = nextNotice();
          if (notice == null) {
            if (refusal() != null) {
              throw refusal();
            }
            return ownership.takeRecords();
          }
        }
        notice.run();
      }
    } finally {
      synchronized (loop) {
        polling = false;
      }
    }
  }

  /**
   * Commits the position of each partition, and waits for the result. The position follows the last
   * record that was polled, or is the target of a later seek. In a listener that {@link #close} has
   * called, this omits the records of the last poll, as {@code close} does.
   *
   * @throws MillstreamException if the commit fails. After {@code UNKNOWN_MEMBER}, which means that
   * the session has expired, keep polling. The records are redelivered to this or another member.
   */
  public void commit() {
    synchronized (loop) {
      checkMayCommit();
      if (!ownership.lost.isEmpty()) {
        throw new MillstreamException(
            "UNKNOWN_MEMBER", "the group session has expired since the last poll");
      }
      // The listener may commit in a close that an exception has led to.
      if (Thread.currentThread() != closer) {
        checkOpen();
        ownership.markProcessed();
      }
      session.commits.commitAndWait();
    }
  }

  /**
   * Commits these records and all earlier records of their partitions, and waits for the result.
   * Any thread may call this method. It needs {@code enable.auto.commit=false}, and never lowers a
   * committed offset.
   *
   * @return false if some records were left out, because their partition was revoked, lost or moved
   *     by a seek after their poll. The partition's next owner may receive them again.
   * @throws MillstreamException if the commit fails
   */
  public boolean commit(Collection<Record> records) {
    List<Origin> origins = records.stream().map(Origin::of).toList();
    if (config.autoCommit) {
      throw ConfigKeys.invalid(
          "commit(records) needs enable.auto.commit=false, or the next poll would commit them all");
    }
    synchronized (loop) {
      checkMayCommit();
      return session.commits.commitAndWait(origins);
    }
  }

  /**
   * Sets the offset at which the next poll continues in a partition. Without a group, this also
   * works before the first poll.
   *
   * <p>All records before the offset count as processed. The next commit stores the position even
   * if it is below the group's committed offset, so a replay continues after a restart.
   *
   * @throws MillstreamException {@code UNKNOWN_PARTITION} if the partition is not assigned
   */
  public void seek(TopicPartition partition, long offset) {
    if (offset < 0) {
      throw new IllegalArgumentException("an offset cannot be negative: " + offset);
    }
    synchronized (loop) {
      checkOpen();
      long deadlineMs = EventLoop.nowMs() + config.apiTimeoutMs;
      if (session == null && !loop.await(() -> !topicIds.isEmpty(), deadlineMs)) {
        throw Errors.timedOut(
            "no broker responded within default.api.timeout.ms", cluster.refusal());
      }
      PartitionReader reader = ownership.reader(partition);
      if (reader == null) {
        throw new MillstreamException(
            "UNKNOWN_PARTITION", partition + " is not assigned to this consumer");
      }
      reader.seek(offset);
      loop.wake();
    }
  }

  /** Returns the assigned partitions. New partitions are added during a poll. */
  public Set<TopicPartition> assignment() {
    synchronized (loop) {
      loop.checkNotCrashed();
      checkLease();
      return Ownership.names(ownership.inUse());
    }
  }

  /**
   * Releases the partitions, leaves the group and disconnects. The records of the last poll are not
   * committed, because processing them may have failed. Call {@link #commit()} first if they were
   * processed. A warning reports how many records remain uncommitted.
   */
  @Override
  public void close() {
    List<PartitionReader> inUse;
    synchronized (loop) {
      if (closer != null) {
        return;
      }
      closer = Thread.currentThread();
      loop.notifyAll();
      checkLease();
      inUse = ownership.inUse();
    }
    boolean interrupted = Thread.interrupted();
    try {
      if (!inUse.isEmpty()) {
        revoke(inUse);
      }
    } finally {
      try {
        leave(inUse);
      } finally {
        if (interrupted) {
          Thread.currentThread().interrupt();
        }
      }
    }
  }

  private void leave(List<PartitionReader> released) {
    synchronized (loop) {
      try {
        loop.checkRunning();
        if (session != null) {
          loop.await(() -> !ownership.releasing(), EventLoop.NEVER);
          session.leaveAndWait();
          warnOfUncommitted(released);
        }
      } finally {
        loop.stop();
      }
    }
  }

  private void warnOfUncommitted(List<PartitionReader> released) {
    long count = released.stream().mapToLong(one -> one.progress.uncommittedRecords()).sum();
    if (count > 0) {
      Warnings.always(
          ("the consumer was closed with uncommitted records (%d), which group %s will receive"
                  + " again; call commit() before close() if they were processed")
              .formatted(count, config.groupId));
    }
  }

  private void checkMayCommit() {
    if (session == null) {
      throw ConfigKeys.invalid("a commit needs a group.id");
    }
    loop.checkRunning();
    session.checkLease();
  }

  private void checkOpen() {
    loop.checkRunning();
    if (closer != null) {
      throw Errors.closed();
    }
  }

  private void checkLease() {
    if (session != null) {
      session.checkLease();
    }
  }

  /** Returns why every poll fails, or null. A denial fails only some polls. */
  private MillstreamException refusal() {
    MillstreamException error =
        session != null && session.refusal != null ? session.refusal : cluster.refusal();
    return error == null || error.isDenial() ? null : error;
  }

  /** A member learns of forbidden topics from its coordinator. */
  private void reportWatchDenials() {
    Collection<MillstreamException> found = cluster.denials(session == null);
    if (!found.isEmpty() && loop.due(watchDenialsAtMs)) {
      found.forEach(ownership.denials::report);
      watchDenialsAtMs = EventLoop.nowMs() + Denials.PAUSE_MS;
      loop.wakeAt(watchDenialsAtMs);
    }
  }

  private void awaitNews(long deadlineMs) {
    if (session != null) {
      session.pollBegan();
    }
    try {
      loop.await(() -> closer != null || refusal() != null || ownership.hasNews(), deadlineMs);
    } finally {
      if (session != null) {
        session.pollEnded();
      }
    }
    checkOpen();
    checkLease();
  }

  /** What to tell the listener, outside the monitor, before any more records; null if nothing. */
  private Runnable nextNotice() {
    if (!ownership.lost.isEmpty()) {
      Set<TopicPartition> lost = Set.copyOf(ownership.lost);
      ownership.lost.clear();
      return () -> listener.afterLost(this, lost);
    }
    List<PartitionReader> leaving = ownership.leaving();
    if (!leaving.isEmpty()) {
      return () -> revoke(leaving);
    }
    List<PartitionReader> arriving = ownership.arriving();
    ownership.use(arriving);
    return arriving.isEmpty() ? null : () -> announce(arriving);
  }

  /** A listener that fails may not have sought yet, so its partitions must not be read. */
  private void announce(List<PartitionReader> arriving) {
    try {
      listener.afterAssigned(this, Ownership.names(arriving));
    } catch (Throwable error) {
      synchronized (loop) {
        ownership.postpone(arriving);
      }
      throw error;
    }
  }

  private void revoke(List<PartitionReader> leaving) {
    boolean finished = false;
    try {
      listener.beforeRevoked(this, Ownership.names(leaving));
      finished = true;
    } finally {
      synchronized (loop) {
        ownership.release(leaving, finished && config.autoCommit);
      }
    }
  }

  /** After a restore of the cluster, the logs may be shorter or hold other records. */
  private void dropPositions() {
    if (session != null) {
      session.expire(Cluster.RESTORED);
    } else {
      ownership.owned().forEach(PartitionReader::dropPosition);
    }
  }

  private void topicsChanged() {
    Map<TopicPartition, ByteString> all = new HashMap<>();
    for (String name : topics) {
      Topic topic = Objects.requireNonNullElse(cluster.topic(name), Topic.getDefaultInstance());
      ByteString id = topic.getTopicId();
      ByteString before = topicIds.put(name, id);
      if (before == null && id.isEmpty()) {
        Warnings.always("topic " + name + " does not exist; it will be read once it is created");
      } else if (before != null && !before.isEmpty() && !before.equals(id)) {
        Warnings.always(
            "topic " + name + " was deleted or forbidden; if recreated, it is read from the start");
      }
      for (int number = 0; number < topic.getPartitionsCount(); number++) {
        all.put(new TopicPartition(name, number), id);
      }
    }
    if (session == null) {
      ownership.assign(all);
    }
  }

  private void advance() {
    cluster.advance();
    reportWatchDenials();
    ownership.advance();
    if (session != null) {
      session.advance();
    }
  }
}
