package dev.millstream;

import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.PublishedRecord;
import java.util.ArrayList;
import java.util.List;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;

/** Records of one partition that travel in one request and share their fate. */
final class Batch {
  private static final int RECORDS_MAX = 20_000;
  // About what the objects of a record take on the heap, so that tiny records are bounded too.
  private static final int RECORD_OVERHEAD_BYTES = 160;

  final long createdAtMs = EventLoop.nowMs();
  final List<PublishRecord> records = new ArrayList<>();
  // How many restores of the cluster were known when the batch was created.
  final int restores;
  long memoryBytes;
  // Takes no more records, and does not linger.
  boolean sealed;
  boolean sent;
  // An attempt may have stored it.
  boolean inDoubt;
  private final List<CompletableFuture<Receipt>> futures = new ArrayList<>();
  private int wireBytes;

  Batch(int restores) {
    this.restores = restores;
  }

  static long memoryOf(PublishRecord record) {
    return record.getSerializedSize() + RECORD_OVERHEAD_BYTES * (1L + record.getHeadersCount());
  }

  boolean takes(PublishRecord record, int bytesMax) {
    // The broker splits a request whose times are further apart, and may then not know its repeat.
    long apartMs = Math.abs(record.getTimestampMs() - records.get(0).getTimestampMs());
    return !sealed
        && wireBytes + record.getSerializedSize() <= bytesMax
        && apartMs < Integer.MAX_VALUE;
  }

  CompletableFuture<Receipt> add(PublishRecord record, int bytesMax) {
    CompletableFuture<Receipt> future = new CompletableFuture<>();
    records.add(record);
    futures.add(future);
    wireBytes += record.getSerializedSize();
    memoryBytes += memoryOf(record);
    sealed = wireBytes >= bytesMax || records.size() == RECORDS_MAX;
    return future;
  }

  void succeed(TopicPartition name, List<PublishedRecord> places) {
    for (int index = 0; index < futures.size(); index++) {
      PublishedRecord place = index < places.size() ? places.get(index) : null;
      OptionalLong offset =
          place != null && place.hasOffset()
              ? OptionalLong.of(place.getOffset())
              : OptionalLong.empty();
      long timeMs = place != null ? place.getTimestampMs() : records.get(index).getTimestampMs();
      futures.get(index).complete(new Receipt(name.topic(), name.partition(), offset, timeMs));
    }
  }

  /** Removes the records that an error rejects, and returns the task that fails their futures. */
  Runnable removeRejected(MillstreamException error) {
    List<CompletableFuture<Receipt>> rejected = new ArrayList<>();
    for (int index : error.rejectedRecords().stream().toArray()) {
      int place = index - rejected.size();
      records.remove(place);
      rejected.add(futures.remove(place));
    }
    return () -> rejected.forEach(future -> future.completeExceptionally(error));
  }

  void fail(MillstreamException error) {
    MillstreamException outcome = error.withIndeterminate(inDoubt);
    futures.forEach(future -> future.completeExceptionally(outcome));
  }
}
