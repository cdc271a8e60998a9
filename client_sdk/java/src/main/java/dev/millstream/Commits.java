package dev.millstream;

import dev.millstream.v1.OffsetCommit;
import dev.millstream.v1.OffsetCommitResult;
import dev.millstream.v1.SessionCommitResult;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;

/** The commits of a member: one under way at a time, and repeated until it is answered. */
final class Commits {
  final Backoff backoff;
  private final ConsumerConfig config;
  private final Brokers brokers;
  private final Ownership ownership;
  private final Map<PartitionReader, Progress.Commit> underWay = new LinkedHashMap<>();
  private long sentAtMs;
  private long autoCommitAtMs;

  Commits(ConsumerConfig config, Brokers brokers, Ownership ownership) {
    this.config = config;
    this.brokers = brokers;
    this.ownership = ownership;
    backoff = new Backoff(brokers, "commit for group " + config.groupId);
  }

  /** Commits what is processed, and waits for the outcome. For threads of the application. */
  void commitAndWait() {
    List<Progress> all = ownership.inUse().stream().map(reader -> reader.progress).toList();
    for (Progress progress : all) {
      progress.commitError = null;
      progress.commitProcessed();
    }
    await(() -> all.stream().allMatch(one -> one.toCommit == null || one.commitError != null));
    for (Progress progress : all) {
      if (progress.commitError != null) {
        throw progress.commitError;
      }
    }
  }

  /** Commits some records, and waits. Returns false if it had to leave some of them out. */
  boolean commitAndWait(List<Origin> records) {
    List<Origin> current = current(records);
    current.forEach(one -> one.progress.commitThrough(one));
    // Other threads may keep adding commits, so this waits only for its own records.
    await(
        () ->
            current.stream()
                .allMatch(one -> one.progress.toCommit == null || one.progress.isCommitted(one)));
    for (Origin one : current(current)) {
      if (!one.progress.isCommitted(one) && !announcesRevocation(one.progress.commitError)) {
        throw one.progress.commitError;
      }
    }
    return current.size() == records.size()
        && current.stream().allMatch(one -> one.progress.isCommitted(one));
  }

  /** Returns whether an operator has reset the partition's offset, or deleted its topic. */
  private static boolean announcesRevocation(MillstreamException error) {
    return error.is("INVALID_COMMIT_OFFSET", "UNKNOWN_TOPIC");
  }

  /** Omits the records from before a revocation, loss or seek of their partition. */
  private List<Origin> current(List<Origin> records) {
    var inUse = ownership.inUse().stream().map(one -> one.progress).collect(Collectors.toSet());
    return records.stream()
        .filter(one -> inUse.contains(one.progress) && !one.progress.isOutdated(one))
        .toList();
  }

  private void await(BooleanSupplier answered) {
    brokers.loop.wake();
    try {
      if (!brokers.loop.await(answered, EventLoop.nowMs() + config.apiTimeoutMs)) {
        throw Errors.timedOut(
            "the commit took longer than default.api.timeout.ms", backoff.lastError);
      }
    } catch (MillstreamException unanswered) {
      throw unanswered.withIndeterminate(true);
    }
  }

  /** Requests a commit of the processed records, unless automatic commits are off. */
  void commitAutomatically() {
    if (config.autoCommit) {
      ownership.inUse().forEach(reader -> reader.progress.commitProcessed());
    }
  }

  boolean pending() {
    return ownership.owned().stream().anyMatch(reader -> reader.progress.toCommit != null);
  }

  long answerDueMs() {
    return underWay.isEmpty() ? EventLoop.NEVER : sentAtMs + config.requestTimeoutMs;
  }

  /** Returns the offsets to send now. Those of excluded topics fail with their denials instead. */
  List<OffsetCommit> next(Map<String, MillstreamException> excluded) {
    if (config.autoCommit && brokers.loop.due(autoCommitAtMs)) {
      commitAutomatically();
      autoCommitAtMs = EventLoop.nowMs() + config.autoCommitIntervalMs;
      brokers.loop.wakeAt(autoCommitAtMs);
    }
    if (!underWay.isEmpty() || !backoff.due()) {
      return List.of();
    }
    List<OffsetCommit> offsets = new ArrayList<>();
    for (PartitionReader reader : ownership.owned()) {
      Progress.Commit commit = reader.progress.toCommit;
      if (excluded.containsKey(reader.name.topic())) {
        fail(reader, excluded.get(reader.name.topic())); // it would fail the whole commit
      } else if (commit != null) {
        Progress.Mark mark = commit.mark();
        var offset =
            OffsetCommit.newBuilder()
                .setTopic(reader.name.topic())
                .setTopicId(reader.topicId)
                .setPartition(reader.name.partition())
                .setOffset(mark.offset())
                .setRewind(reader.progress.rewinds(commit));
        if (mark.leaderEpoch() != null) {
          offset.setLeaderEpoch(mark.leaderEpoch());
        }
        offsets.add(offset.build());
        underWay.put(reader, commit);
      }
    }
    sentAtMs = EventLoop.nowMs();
    return offsets;
  }

  void answered(SessionCommitResult answer) {
    MillstreamException retry = null;
    int index = 0;
    for (var sent : underWay.entrySet()) {
      OffsetCommitResult result = answer.getResults(index++);
      Progress progress = sent.getKey().progress;
      MillstreamException error = null;
      if (result.getErrorValue() == 0) {
        progress.stored(sent.getValue());
      } else {
        error = Errors.ofResult(result.getErrorValue(), result.getMessage(), result.getRetry());
        // The id of a deleted topic never comes back.
        if (!error.isFinal() && !error.is("UNKNOWN_TOPIC")) {
          retry = error;
          continue;
        }
        brokers.warnings.rarely("commit " + sent.getKey().name, error);
      }
      if (sent.getValue().equals(progress.toCommit)) {
        progress.toCommit = null;
        progress.commitError = error != null ? error : progress.commitError;
      }
    }
    underWay.clear();
    if (retry == null) {
      backoff.reset();
    } else {
      backoff.failed(retry);
    }
  }

  /** Fails the pending commit of a partition, if it has one. */
  void fail(PartitionReader reader, MillstreamException denial) {
    if (reader.progress.toCommit != null) {
      reader.progress.toCommit = null;
      // An attempt on an earlier stream may have stored the offset.
      reader.progress.commitError = denial.withIndeterminate(true);
      brokers.warnings.rarely("commit " + reader.name, denial);
      brokers.loop.wake(); // the partition may wait for its release
    }
  }

  /** The next stream repeats the offsets, or sends newer ones: a late repeat cannot undo those. */
  void streamEnded() {
    underWay.clear();
  }
}
