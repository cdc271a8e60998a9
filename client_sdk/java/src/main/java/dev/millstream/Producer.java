package dev.millstream;

import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.Topic;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * Sends records to topics. Retries neither duplicate records nor reorder them within a partition. A
 * producer is thread-safe. Close it before the program exits, to learn of any record that failed.
 */
public final class Producer implements AutoCloseable {
  private final EventLoop loop = new EventLoop();
  private final ProducerConfig config;
  private final Brokers brokers;
  private final Cluster cluster;
  private final ProducerIds ids;
  private final SendBuffer buffer;
  private final Partitioner partitioner;
  private final Map<String, TopicLookup> lookups = new HashMap<>();
  private final Map<TopicPartition, PartitionWriter> writers = new HashMap<>();
  private final ExitHook exitHook;
  private boolean closing;

  /** Builds a producer. */
  public static final class Builder extends ClientBuilder<Builder> {
    private Builder() {}

    @Override
    Builder self() {
      return this;
    }

    /**
     * Creates the producer, which connects on its first send.
     *
     * @throws MillstreamException {@code INVALID_CONFIG}
     */
    public Producer build() {
      return new Producer(new ProducerConfig(new ConfigKeys(keys, tokenCallback)));
    }
  }

  private Producer(ProducerConfig config) {
    this.config = config;
    brokers = new Brokers(loop, config);
    cluster = new Cluster(brokers, () -> {}, this::restored);
    ids = new ProducerIds(brokers);
    buffer = new SendBuffer(loop, config.bufferBytes);
    partitioner = new Partitioner(config, this::hasPendingRecords);
    exitHook = new ExitHook("millstream-exit", buffer::flushAtExit);
    loop.start("millstream-producer", this::advance, this::stopped, buffer::failAfterCrash);
  }

  /** Returns a builder with the default configuration. */
  public static Builder builder() {
    return new Builder();
  }

  /**
   * Buffers a record for sending. Blocks for up to {@code max.block.ms} if the topic's metadata is
   * not known yet or the buffer is full. A failure completes the future with a {@link
   * MillstreamException}. If the program does not receive it there, {@link #flush} or {@link
   * #close} throws it.
   *
   * <p>The callbacks of all futures share one thread, so they must not wait for other sends.
   * Cancelling a future does not cancel the send.
   */
  public CompletableFuture<Receipt> send(ProducerRecord record) {
    PublishRecord wire = record.stamped();
    long deadlineMs = EventLoop.nowMs() + config.blockMs;
    Delivery delivery = new Delivery(buffer);
    synchronized (loop) {
      try {
        checkOpen();
        checkSize(wire);
        do { // the waits let go of the monitor, so the topic may change
          awaitTopic(record, deadlineMs);
          buffer.awaitRoom(Batch.memoryOf(wire), deadlineMs);
          checkOpen();
        } while (!knows(record));
        Topic topic = cluster.topic(record.topic);
        int number = record.partition != null ? record.partition : partitioner.choose(topic, wire);
        boolean hashed = record.partition == null && partitioner.hashes(topic, wire);
        writers
            .computeIfAbsent(
                new TopicPartition(record.topic, number),
                name -> new PartitionWriter(name, config, brokers, cluster, ids, buffer))
            .add(topic, wire, hashed, delivery);
      } catch (MillstreamException error) {
        delivery.fail(error);
        brokers.warnings.rarely("send a record to " + record.topic, error);
      }
    }
    return delivery.future;
  }

  /**
   * Sends all buffered records, and returns when the futures of all earlier sends are complete.
   *
   * <p>It throws the first failure that the program has not received from an earlier flush or from
   * a future: with {@code join} or {@code get}, or in a stage such as {@code whenComplete}. The
   * record may be that of another thread, so threads that share a producer should wait for their
   * own futures instead.
   *
   * @throws MillstreamException the failure of a record, with the number of failed records in its
   *     message, or {@code INTERRUPTED}, in which case delivery continues
   */
  public void flush() {
    buffer.rejectInCallback("flush");
    synchronized (loop) {
      buffer.flush();
    }
  }

  /**
   * Flushes and disconnects, even if the thread's interrupt flag is already set.
   *
   * @throws MillstreamException the failure of a record, as {@link #flush} does, or {@code
   *     INTERRUPTED} if the thread is interrupted while it waits, in which case the remaining
   *     records fail
   */
  @Override
  public void close() {
    buffer.rejectInCallback("close");
    boolean interrupted = Thread.interrupted();
    synchronized (loop) {
      try {
        closing = true;
        buffer.flush();
      } finally {
        loop.stop();
        if (interrupted) {
          Thread.currentThread().interrupt();
        }
      }
    }
  }

  private boolean hasPendingRecords(TopicPartition name) {
    PartitionWriter writer = writers.get(name);
    return writer != null && writer.hasBatches();
  }

  private void checkOpen() {
    loop.checkRunning();
    if (closing) {
      throw Errors.closed();
    }
  }

  private void checkSize(PublishRecord record) {
    int bytes = record.getSerializedSize();
    if (bytes > config.recordBytesMax || Batch.memoryOf(record) > config.bufferBytes) {
      String key = bytes > config.recordBytesMax ? "max.request.size" : "buffer.memory";
      throw new MillstreamException(
          "RECORD_TOO_LARGE", "a record of " + bytes + " bytes exceeds " + key);
    }
  }

  private boolean knows(ProducerRecord record) {
    Topic topic = cluster.topic(record.topic);
    return topic != null
        && (record.partition == null || record.partition < topic.getPartitionsCount());
  }

  private void awaitTopic(ProducerRecord record, long deadlineMs) {
    if (knows(record)) {
      return;
    }
    TopicLookup lookup = lookUp(record.topic);
    lookup.wantedUntilMs = deadlineMs;
    loop.wake();
    loop.await(() -> knows(record) || lookup.refused(), deadlineMs);
    if (knows(record)) {
      return;
    }
    if (lookup.backoff.lastError != null) {
      throw lookup.backoff.lastError.withIndeterminate(false);
    }
    if (cluster.topic(record.topic) != null) {
      String message = "topic " + record.topic + " has no partition " + record.partition;
      throw new MillstreamException("UNKNOWN_PARTITION", message, true, false, 0);
    }
    throw Errors.timedOut(
        "topic " + record.topic + " was not found within max.block.ms", cluster.refusal());
  }

  /** Takes a new producer id, and has the topics of waiting records created as for a first send. */
  private void restored() {
    ids.discard();
    writers.forEach(
        (name, writer) -> {
          if (writer.hasBatches() && cluster.topic(name.topic()) == null) {
            lookUp(name.topic()).wantedUntilMs = EventLoop.nowMs() + config.blockMs;
          }
        });
  }

  private TopicLookup lookUp(String topic) {
    return lookups.computeIfAbsent(topic, name -> new TopicLookup(brokers, cluster, name));
  }

  private void advance() {
    lookups.values().removeIf(TopicLookup::advance);
    cluster.advance();
    writers.values().forEach(PartitionWriter::advance);
  }

  private void stopped() {
    writers.values().forEach(PartitionWriter::close);
    buffer.close();
    brokers.close();
    exitHook.remove();
  }
}
