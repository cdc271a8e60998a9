package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.BrokerServiceGrpc;
import dev.millstream.v1.CommittedOffset;
import dev.millstream.v1.FetchOffsetsRequest;
import dev.millstream.v1.FetchOffsetsResponse;
import dev.millstream.v1.GroupCoordinatorServiceGrpc;
import dev.millstream.v1.ListOffsetsRequest;
import dev.millstream.v1.ListOffsetsResponse;
import dev.millstream.v1.OffsetAnswer;
import dev.millstream.v1.OffsetQuery;
import dev.millstream.v1.Position;
import dev.millstream.v1.SubscribeRequest;
import dev.millstream.v1.SubscribeResponse;
import dev.millstream.v1.SubscribedRecord;
import dev.millstream.v1.TopicPartitions;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;

/** Reads one partition of one topic id into a bounded buffer. */
final class PartitionReader {
  /** In which topic, and after how many restores, a partition last had a position. */
  record Visit(ByteString topicId, int restores, Progress progress) {}

  private static final long UNKNOWN = -1;
  private static final Position EARLIEST = Position.newBuilder().setEarliest(true).build();
  private static final Position LATEST = Position.newBuilder().setLatest(true).build();
  // About what the objects of a record take on the heap, so that tiny records are bounded too.
  private static final int RECORD_OVERHEAD_BYTES = 128;

  final TopicPartition name;
  final ByteString topicId;
  final Progress progress = new Progress();
  private final ConsumerConfig config;
  private final Brokers brokers;
  private final Cluster cluster;
  // Shared by the readers of a consumer, and outlives them.
  private final Map<TopicPartition, Visit> visits;
  private final Denials denials;
  private final Backoff backoff;
  private final Deque<SubscribedRecord> buffer = new ArrayDeque<>();
  private long bufferedBytes;
  private long nextOffset = UNKNOWN;
  // Of the record before that, if known. With it the broker notices a log that was cut.
  private Integer lastEpoch;
  private boolean needsCommitted;
  // The position is a log end offset that the group has not committed yet. After a crash or a
  // rebalance, the next owner would find a later one, and skip the records in between.
  private boolean tentative;
  private Call<?, ?> lookup;
  private Call<?, ?> stream;
  private boolean paused;
  private MillstreamException failure;

  PartitionReader(
      TopicPartition name,
      ByteString topicId,
      ConsumerConfig config,
      Brokers brokers,
      Cluster cluster,
      Map<TopicPartition, Visit> visits,
      Denials denials) {
    this.name = name;
    this.topicId = topicId;
    this.config = config;
    this.brokers = brokers;
    this.cluster = cluster;
    this.visits = visits;
    this.denials = denials;
    backoff = new Backoff(brokers, "read " + name);
    needsCommitted = config.inGroup();
  }

  TopicPartitions toWire() {
    return TopicPartitions.newBuilder()
        .setTopic(name.topic())
        .setTopicId(topicId)
        .addPartitions(name.partition())
        .build();
  }

  boolean hasNews() {
    return !buffer.isEmpty() || failure != null;
  }

  /** Throws what stopped the reading, after the records before it. Reading then tries again. */
  void throwFailure() {
    if (failure != null && buffer.isEmpty()) {
      MillstreamException error = failure;
      failure = null;
      brokers.loop.wake();
      throw error;
    }
  }

  void drainTo(List<Record> records) {
    SubscribedRecord last = null;
    while (!buffer.isEmpty() && records.size() < config.pollRecords) {
      last = buffer.remove();
      bufferedBytes -= last.getSerializedSize() + RECORD_OVERHEAD_BYTES;
      records.add(Record.of(name.topic(), last, progress));
    }
    if (last != null) {
      // What follows an empty buffer may be the end of a gap.
      progress.polled =
          buffer.isEmpty()
              ? new Progress.Mark(nextOffset, lastEpoch)
              : new Progress.Mark(last.getOffset() + 1, last.getLeaderEpoch());
      brokers.loop.wake();
    }
  }

  /** Moves at the application's request, so the next commit may lower the group's offset. */
  void seek(long offset) {
    moveTo(offset);
    progress.markSought();
  }

  private void moveTo(long offset) {
    dropPosition();
    nextOffset = offset;
    progress.moveTo(offset);
    visits.put(name, new Visit(topicId, cluster.restores(), progress));
  }

  /** Starts a partition that has appeared while a consumer without a group was running. */
  void startLate() {
    Visit last = visits.get(name);
    if (last != null && last.topicId().equals(topicId) && last.restores() == cluster.restores()) {
      continueAt(last.progress().polled); // the topic was not deleted, only forbidden
    } else {
      moveTo(0); // all of it is newer than the consumer; coordinators do the same
    }
  }

  private void continueAt(Progress.Mark mark) {
    moveTo(mark.offset());
    lastEpoch = mark.leaderEpoch();
    progress.polled = mark;
  }

  /** Drops what was read ahead too. Without a seek, auto.offset.reset applies. */
  void dropPosition() {
    disconnect();
    buffer.clear();
    bufferedBytes = 0;
    failure = null;
    needsCommitted = false;
    tentative = false;
    nextOffset = UNKNOWN;
    lastEpoch = null;
    backoff.reset();
  }

  void disconnect() {
    Call.cancel(lookup);
    Call.cancel(stream);
    paused = false;
  }

  void advance(long bufferBytesMax) {
    if (cluster.misses(stream, name) || !needsCommitted && cluster.misses(lookup, name)) {
      disconnect();
    }
    if (paused && bufferedBytes <= bufferBytesMax) {
      paused = false;
      stream.requestNext();
    }
    if (tentative && !needsCommitted) {
      if (progress.toCommit != null) {
        return;
      }
      tentative = progress.committed == null;
      if (tentative) {
        // The commit has failed, perhaps because an earlier owner's commit has arrived.
        needsCommitted = true;
        backoff.failed(progress.commitError);
      }
    }
    // With an empty buffer, a reset cannot move the position past records that wait for a poll.
    if (Call.underWay(stream) || Call.underWay(lookup) || hasNews() || !backoff.due()) {
      return;
    }
    if (cluster.stale()) {
      return; // the watch may be about to report a restore
    }
    if (needsCommitted) {
      var request =
          FetchOffsetsRequest.newBuilder()
              .setGroupId(config.groupId)
              .addPartitions(toWire())
              .setRequireStable(true);
      lookup =
          brokers.call(
              brokers.any(),
              GroupCoordinatorServiceGrpc.getFetchOffsetsMethod(),
              request.build(),
              this::resume,
              this::failed);
    } else if (nextOffset == UNKNOWN) {
      startWithoutOffset();
    } else {
      // With an epoch the stream judges the offset, since it can tell a cut log from a deleted one.
      Position checked = lastEpoch == null ? next() : EARLIEST;
      listOffset(cluster.route(name), checked, offset -> subscribe());
    }
  }

  private Position next() {
    return Position.newBuilder().setOffset(nextOffset).build();
  }

  private void resume(FetchOffsetsResponse answer) {
    needsCommitted = false;
    for (CommittedOffset stored : answer.getOffsetsList()) {
      if (stored.getTopicId().equals(topicId)) {
        Integer epoch = stored.hasLeaderEpoch() ? stored.getLeaderEpoch() : null;
        continueAt(new Progress.Mark(stored.getOffset(), epoch));
        progress.committed = progress.polled;
        progress.markProcessed(); // replaces a tentative position
      }
    }
    if (tentative) {
      progress.commitProcessed();
    }
  }

  /** After a restore, starting at the end would skip the records that were written since. */
  private void startWithoutOffset() {
    Visit last = visits.get(name);
    String policy = config.offsetReset;
    if (last == null || last.restores() == cluster.restores() || policy.equals("earliest")) {
      String message = name + " has no committed offset, and auto.offset.reset is none";
      reset(policy, new MillstreamException("NO_COMMITTED_OFFSET", message));
    } else {
      boolean fromStart = policy.equals("latest") && !last.topicId().equals(topicId);
      String message =
          name + ": " + Cluster.RESTORED + ", so the position is no longer valid; seek to continue";
      reset(
          fromStart ? "earliest" : "none", new MillstreamException("OFFSET_OUT_OF_RANGE", message));
    }
  }

  private void reset(String policy, MillstreamException cause) {
    if (policy.equals("none")) {
      backoff.failed(cause);
      failure = cause;
      return;
    }
    boolean toEnd = policy.equals("latest");
    listOffset(
        cluster.route(name),
        toEnd ? LATEST : EARLIEST,
        offset -> {
          boolean isFirst = nextOffset == UNKNOWN;
          if (!isFirst) {
            Warnings.always(
                "%s is reset to offset %d, so records may be skipped: %s"
                    .formatted(name, offset, cause.getMessage()));
          }
          moveTo(offset);
          if (isFirst && toEnd && config.inGroup()) {
            tentative = true;
            progress.markProcessed();
            progress.commitProcessed();
          } else {
            subscribe();
          }
        });
  }

  /** Continues at the log start offset if the position was deleted, unless the policy is none. */
  private void outOfRange(MillstreamException cause) {
    listOffset(
        cluster.route(name),
        EARLIEST,
        start -> {
          if (start <= nextOffset || config.offsetReset.equals("none")) {
            reset(config.offsetReset, cause);
            return;
          }
          Warnings.always(
              "%s: offsets %d to %d were deleted before they were read; continuing at offset %d"
                  .formatted(name, nextOffset, start - 1, start));
          moveTo(start);
          subscribe();
        });
  }

  private void listOffset(String address, Position position, Call.Callback<Long> then) {
    var query =
        OffsetQuery.newBuilder()
            .setTopicId(topicId)
            .setPartition(name.partition())
            .setPosition(position);
    Call.Callback<ListOffsetsResponse> answered =
        response -> {
          OffsetAnswer answer = response.getAnswers(0);
          if (answer.getErrorValue() == 0) {
            then.accept(answer.getOffset());
          } else {
            String message = name + ": " + answer.getMessage();
            var error = Errors.ofResult(answer.getErrorValue(), message, answer.getRetry());
            brokers.noteFailure(address, error);
            failed(error);
          }
        };
    lookup =
        brokers.call(
            address,
            BrokerServiceGrpc.getListOffsetsMethod(),
            ListOffsetsRequest.newBuilder()
                .addQueries(query)
                .setIsolationLevel(config.isolationLevel)
                .build(),
            answered,
            this::failed);
  }

  private void subscribe() {
    var request =
        SubscribeRequest.newBuilder()
            .setTopic(name.topic())
            .addPartitions(name.partition())
            .setTopicId(topicId)
            .setStart(next())
            .setIsolationLevel(config.isolationLevel)
            .setReportGaps(true);
    if (lastEpoch != null) {
      request.setLastEpoch(lastEpoch);
    }
    stream =
        brokers.call(
            lookup.address,
            BrokerServiceGrpc.getSubscribeMethod(),
            request.build(),
            this::received,
            this::streamEnded);
  }

  private void received(SubscribeResponse message) {
    for (SubscribedRecord record : message.getRecordsList()) {
      buffer.add(record);
      bufferedBytes += record.getSerializedSize() + RECORD_OVERHEAD_BYTES;
      nextOffset = record.getOffset() + 1;
      lastEpoch = record.getLeaderEpoch();
    }
    if (message.hasGap()) {
      nextOffset = message.getGap().getNextOffset();
      lastEpoch = message.getGap().getLeaderEpoch();
      if (buffer.isEmpty()) {
        progress.skipTo(new Progress.Mark(nextOffset, lastEpoch));
      }
    }
    paused = Call.underWay(stream);
    backoff.reset();
  }

  private void streamEnded(MillstreamException error) {
    paused = false;
    if (error.is("OFFSET_OUT_OF_RANGE")) {
      // Without an epoch, the next attempt checks the offset before it opens a stream.
      lastEpoch = null;
      backoff.failed(error);
    } else {
      failed(error);
    }
  }

  private void failed(MillstreamException error) {
    disconnect();
    if (error.is("OFFSET_OUT_OF_RANGE")) {
      outOfRange(error);
    } else if (error.isDenial()) {
      backoff.denied(error);
      denials.report(error);
    } else {
      backoff.failed(error);
      failure = error.isFinal() ? error : null;
    }
  }
}
