package dev.millstream;

import dev.millstream.v1.Acks;
import dev.millstream.v1.AllocateProducerIdResponse;
import dev.millstream.v1.BrokerServiceGrpc;
import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.PublishRequest;
import dev.millstream.v1.PublishedRecord;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CompletableFuture;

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

  CompletableFuture<Receipt> add(PublishRecord record) {
    if (batches.isEmpty() || !batches.getLast().takes(record, config.batchBytes)) {
      batches.add(new Batch(cluster.restores()));
    }
    Batch batch = batches.getLast();
    CompletableFuture<Receipt> future = batch.add(record, config.batchBytes);
    buffer.charge(batch, Batch.memoryOf(record));
    if (batch.sealed || batch.records.size() == 1) {
      brokers.loop.wake();
    }
    return future;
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
      giveUp(Errors.closed());
    }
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
            .addAllRecords(batch.records)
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
    Batch batch = batches.remove();
    sequence = (sequence + batch.records.size()) & Integer.MAX_VALUE;
    backoff.reset();
    buffer.finish(batch, () -> batch.succeed(name, places));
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
      reject(batch, error);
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

  /** Fails the records that a policy rejects. The others are sent again under a new epoch. */
  private void reject(Batch batch, MillstreamException error) {
    // The leader has expected this sequence number, so no earlier attempt has stored the batch.
    batch.inDoubt = false;
    if (error.rejectedRecords().cardinality() == batch.records.size()) {
      giveUp(error);
      return;
    }
    nextEpoch();
    brokers.warnings.rarely("deliver records to " + name, error);
    buffer.completeEarly(batch.removeRejected(error));
  }

  private void giveUp(MillstreamException cause) {
    abandonCall();
    Batch batch = batches.remove();
    MillstreamException error =
        batch.restores < cluster.restores() ? Errors.afterRestore(cause) : cause;
    if (batch.sent) {
      nextEpoch(); // or the next batch could pass for a repeat of this one
    }
    brokers.warnings.rarely("deliver records to " + name, error);
    buffer.finish(batch, () -> batch.fail(error));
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
