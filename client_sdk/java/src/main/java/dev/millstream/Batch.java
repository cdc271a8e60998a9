package dev.millstream;

import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.PublishedRecord;
import dev.millstream.v1.Topic;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.OptionalLong;

/** Records of one partition that travel in one request, unless the broker rejects some of them. */
final class Batch {
  private static final int RECORDS_MAX = 20_000;
  // About what the objects of a record take on the heap, so that tiny records are bounded too.
  private static final int RECORD_OVERHEAD_BYTES = 200;

  final long createdAtMs = EventLoop.nowMs();
  // Those that are neither stored nor rejected yet.
  final List<PublishRecord> records = new ArrayList<>();
  // The topic as it was when the partition was chosen.
  final Topic topic;
  // How many restores of the cluster were known when the batch was created.
  final int restores;
  long memoryBytes;
  // The partition was chosen by the key of a record.
  boolean hashed;
  // Takes no more records, and does not linger.
  boolean sealed;
  boolean sent;
  // An attempt may have stored it.
  boolean inDoubt;
  // The most records in one request. It shrinks to isolate a record that the broker rejects.
  int partRecords = RECORDS_MAX;
  // Those of the records, and those of all records that the batch has had.
  private final List<Delivery> deliveries = new ArrayList<>();
  private final List<Delivery> allDeliveries = new ArrayList<>();
  private int wireBytes;

  Batch(Topic topic, int restores) {
    this.topic = topic;
    this.restores = restores;
  }

  static long memoryOf(PublishRecord record) {
    return record.getSerializedSize() + RECORD_OVERHEAD_BYTES * (1L + record.getHeadersCount());
  }

  boolean takes(Topic current, PublishRecord record, int bytesMax) {
    // The broker splits a request whose times are further apart, and may then not know its repeat.
    long apartMs = Math.abs(record.getTimestampMs() - records.get(0).getTimestampMs());
    return !sealed
        && (current == topic || current.getTopicId().equals(topic.getTopicId()))
        && wireBytes + record.getSerializedSize() <= bytesMax
        && apartMs < Integer.MAX_VALUE;
  }

  void add(PublishRecord record, Delivery delivery, int bytesMax) {
    records.add(record);
    deliveries.add(delivery);
    allDeliveries.add(delivery);
    wireBytes += record.getSerializedSize();
    memoryBytes += memoryOf(record);
    sealed = wireBytes >= bytesMax || records.size() == RECORDS_MAX;
  }

  /** Returns the records for the next request. */
  List<PublishRecord> part() {
    return records.subList(0, Math.min(partRecords, records.size()));
  }

  /** Removes the records of the last request, and returns the task that completes their futures. */
  Runnable removeStored(TopicPartition name, List<PublishedRecord> places) {
    List<PublishRecord> stored = List.copyOf(part());
    List<Delivery> done = List.copyOf(deliveries.subList(0, stored.size()));
    deliveries.subList(0, stored.size()).clear();
    part().clear();
    partRecords = Math.min(2 * partRecords, RECORDS_MAX);
    return () -> {
      for (int index = 0; index < done.size(); index++) {
        PublishedRecord place = index < places.size() ? places.get(index) : null;
        OptionalLong offset =
            place != null && place.hasOffset()
                ? OptionalLong.of(place.getOffset())
                : OptionalLong.empty();
        long timeMs = place != null ? place.getTimestampMs() : stored.get(index).getTimestampMs();
        var receipt = new Receipt(name.topic(), name.partition(), offset, timeMs);
        done.get(index).future.complete(receipt);
      }
    };
  }

  /** Removes the records with some indexes, and returns the task that fails their futures. */
  Runnable removeRejected(BitSet indexes, MillstreamException error) {
    List<Delivery> rejected = new ArrayList<>();
    for (int index : indexes.stream().toArray()) {
      int place = index - rejected.size();
      records.remove(place);
      rejected.add(deliveries.remove(place));
    }
    MillstreamException outcome = error.withIndeterminate(inDoubt);
    return () -> rejected.forEach(delivery -> delivery.fail(outcome));
  }

  void fail(MillstreamException error) {
    MillstreamException outcome = error.withIndeterminate(inDoubt);
    deliveries.forEach(delivery -> delivery.fail(outcome));
  }

  /** Fails the futures that a crash has left incomplete. */
  void failIncomplete(MillstreamException error) {
    MillstreamException outcome = error.withIndeterminate(sent);
    allDeliveries.forEach(delivery -> delivery.future.completeExceptionally(outcome));
  }
}
