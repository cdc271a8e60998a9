package dev.millstream;

import dev.millstream.v1.Acks;
import dev.millstream.v1.AllocateProducerIdResponse;
import dev.millstream.v1.BrokerServiceGrpc;
import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.PublishRequest;
import dev.millstream.v1.PublishedRecord;
import dev.millstream.v1.Topic;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.Deque;
import java.util.List;

/**
 * Publishes the batches of one partition, one at a time, because separate calls keep no order.
 *
 * <p>Brokers keep epochs by partition (invariant 21), so each writer counts its own and waits for
 * no other. A topic that was made again does not know the producer, which leads to a new epoch too.
 */
final class PartitionWriter {
  private static final int EPOCH_MAX = 32_767;

  private final TopicPartition name;
  private final ProducerConfig config;
  private final Brokers brokers;
  private final Cluster cluster;
  private final ProducerIds ids;
  private final SendBuffer buffer;
  private final Backoff backoff;
  private final Deque<Batch> batches = new ArrayDeque<>();
  private Call<?, ?> call;
  private long producerId;
  // How many restores of the cluster were known when the writer took that id.
  private int idRestores;
  private int epoch;
  private int sequence;

  PartitionWriter(
      TopicPartition name,
      ProducerConfig config,
      Brokers brokers,
      Cluster cluster,
      ProducerIds ids,
      SendBuffer buffer) {
    this.name = name;
    this.config = config;
    this.brokers = brokers;
    this.cluster = cluster;
    this.ids = ids;
    this.buffer = buffer;
    backoff = new Backoff(brokers, "write to " + name);
  }

  void add(Topic topic, PublishRecord record, boolean hashed, Delivery delivery) {
    if (batches.isEmpty() || !batches.getLast().takes(topic, record, config.batchBytes)) {
      batches.add(new Batch(topic, cluster.restores()));
    }
    Batch batch = batches.getLast();
    batch.add(record, delivery, config.batchBytes);
    batch.hashed |= hashed;
    buffer.charge(batch, Batch.memoryOf(record));
    if (batch.sealed || batch.records.size() == 1) {
      brokers.loop.wake();
    }
  }

  void advance() {
    while (!batches.isEmpty()
        && brokers.loop.due(batches.getFirst().createdAtMs + config.deliveryTimeoutMs)) {
      MillstreamException last =
          backoff.lastError != null ? backoff.lastError : ids.backoff.lastError;
      giveUp(Errors.timedOut("no acknowledgement within delivery.timeout.ms", last));
    }
    if (cluster.misses(call, name)) {
      abandonCall();
    }
    while (!batches.isEmpty() && !Call.underWay(call) && isMisplaced(batches.getFirst())) {
      String message = " was recreated with another partition count or key partitioner";
      giveUp(new MillstreamException("UNKNOWN_TOPIC", name.topic() + message, true, false, 0));
    }
    if (batches.isEmpty() || Call.underWay(call) || !backoff.due()) {
      return;
    }
    if (!hasId()) {
      while (ids.refusal() != null && !batches.isEmpty()) {
        giveUp(ids.refusal());
      }
      return;
    }
    Batch batch = batches.getFirst();
    if (batch.sealed
        || batches.size() > 1
        || brokers.loop.due(batch.createdAtMs + config.lingerMs)) {
      publish(batch);
    }
  }

  boolean hasBatches() {
    return !batches.isEmpty();
  }

  void close() {
    while (!batches.isEmpty()) {
      giveUp(brokers.loop.stopReason());
    }
  }

  /** Returns whether the topic was recreated so that the records belong to other partitions. */
  private boolean isMisplaced(Batch batch) {
    Topic topic = cluster.topic(name.topic());
    if (topic == null || topic.getTopicId().equals(batch.topic.getTopicId())) {
      return false;
    }
    return batch.hashed
        ? !Partitioner.agree(topic, batch.topic)
        : name.partition() >= topic.getPartitionsCount();
  }

  private boolean hasId() {
    if (idRestores < cluster.restores() && !batches.getFirst().inDoubt) {
      producerId = 0;
    }
    if (producerId == 0 || epoch > EPOCH_MAX) {
      AllocateProducerIdResponse fresh = ids.otherThan(producerId);
      if (fresh == null) {
        return false;
      }
      producerId = fresh.getProducerId();
      idRestores = cluster.restores();
      epoch = fresh.getProducerEpoch();
      sequence = 0;
    }
    return true;
  }

  private void publish(Batch batch) {
    batch.sealed = true;
    batch.sent = true;
    var request =
        PublishRequest.newBuilder()
            .setTopic(name.topic())
            .setPartition(name.partition())
            .addAllRecords(batch.part())
            .setAcks(Acks.ACKS_ALL)
            .setTimeoutMs(config.requestTimeoutMs)
            .setProducerId(producerId)
            .setProducerEpoch(epoch)
            .setBaseSequence(sequence);
    call =
        brokers.call(
            cluster.route(name),
            BrokerServiceGrpc.getPublishMethod(),
            request.build(),
            answer -> stored(answer.getRecordsList()),
            this::failed);
  }

  private void stored(List<PublishedRecord> places) {
    Batch batch = batches.getFirst();
    sequence = (sequence + batch.part().size()) & Integer.MAX_VALUE;
    backoff.reset();
    batch.inDoubt = false;
    settle(batch, batch.removeStored(name, places));
  }

  /** Completes the futures of the records that have left a batch, which may be the last ones. */
  private void settle(Batch batch, Runnable completeFutures) {
    if (batch.records.isEmpty()) {
      buffer.finish(batches.remove(), completeFutures);
    } else {
      buffer.complete(completeFutures);
    }
  }

  private void failed(MillstreamException error) {
    Batch batch = batches.getFirst();
    batch.inDoubt |= error.indeterminate();
    boolean forgotten = error.is("UNKNOWN_PRODUCER", "OUT_OF_ORDER_SEQUENCE");
    if (forgotten && idRestores < cluster.restores()) {
      // A restored log that rejects the sequence does not hold the batch, whatever the old log did.
      batch.inDoubt = false;
    }
    if (error.is("DUPLICATE_SEQUENCE")) {
      stored(List.of());
    } else if (!error.rejectedRecords().isEmpty()) {
      // The leader has expected this sequence number, so no earlier attempt has stored the batch.
      batch.inDoubt = false;
      nextEpoch();
      reject(batch, error.rejectedRecords(), error);
    } else if (error.is("RECORD_TOO_LARGE", "REQUEST_TOO_LARGE", "INVALID_REQUEST")
        && batch.records.size() > 1
        && !batch.inDoubt) {
      isolate(batch, error);
    } else if (forgotten && !batch.inDoubt) {
      // A batch in doubt fails instead: under another epoch it could be stored twice.
      nextEpoch();
      backoff.failed(error);
    } else if (error.isFinal() && !(forgotten && cluster.stale())) {
      // While the watch is down, it may be about to report a restore.
      giveUp(error);
    } else {
      backoff.failed(error);
    }
  }

  /**
   * Halves the request until the record with the wrong size or timestamp fails alone. The batch
   * must not be in doubt: the leader validates a retry too, so a rejected record may be stored, and
   * the next one would pass for its retry.
   */
  private void isolate(Batch batch, MillstreamException error) {
    if (batch.part().size() > 1) {
      batch.partRecords = batch.part().size() / 2;
    } else {
      reject(batch, BitSet.valueOf(new long[] {1}), error);
    }
  }

  /** Fails some records of a batch. The others are sent again. */
  private void reject(Batch batch, BitSet indexes, MillstreamException error) {
    settle(batch, batch.removeRejected(indexes, error));
    brokers.warnings.rarely("deliver records to " + name, error);
  }

  private void giveUp(MillstreamException cause) {
    abandonCall();
    Batch batch = batches.remove();
    MillstreamException error =
        batch.restores < cluster.restores() ? Errors.afterRestore(cause) : cause;
    if (batch.sent) {
      nextEpoch(); // or the next batch could pass for a repeat of this one
    }
    buffer.finish(batch, () -> batch.fail(error));
    brokers.warnings.rarely("deliver records to " + name, error);
  }

  private void abandonCall() {
    if (Call.underWay(call)) {
      Call.cancel(call);
      batches.getFirst().inDoubt = true;
    }
  }

  private void nextEpoch() {
    epoch++;
    sequence = 0;
  }
}
