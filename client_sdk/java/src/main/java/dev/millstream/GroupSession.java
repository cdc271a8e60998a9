package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.Assignment;
import dev.millstream.v1.GroupCoordinatorServiceGrpc;
import dev.millstream.v1.Heartbeat;
import dev.millstream.v1.Join;
import dev.millstream.v1.Joined;
import dev.millstream.v1.Leave;
import dev.millstream.v1.OffsetCommit;
import dev.millstream.v1.SessionCommit;
import dev.millstream.v1.SessionRequest;
import dev.millstream.v1.SessionResponse;
import dev.millstream.v1.TopicPartitions;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Membership in a group, through any broker, which passes the stream on to the coordinator. */
final class GroupSession {
  // A member that cannot say goodbye in this time is removed when its session ends.
  private static final long LEAVE_MS = 3_000;
  // How long a forbidden topic stays out of the subscription.
  private static final long EXCLUSION_MS = 5_000;

  final Commits commits;
  // Why the group does not take this member; null unless it is so for good.
  MillstreamException refusal;
  private final ConsumerConfig config;
  private final Brokers brokers;
  private final Cluster cluster;
  private final EventLoop loop;
  private final List<String> topics;
  private final Ownership ownership;
  private final Backoff backoff;
  private final Lease lease;
  // The denials of the topics that are left out of the subscription, and when to try those again.
  private final Map<String, MillstreamException> excluded = new HashMap<>();
  private long includeAtMs;
  private Call<SessionRequest, SessionResponse> stream;
  private long correlationId;
  private boolean joined;
  private String memberId = "";
  private int memberEpoch;
  private long heartbeatIntervalMs;
  private long heartbeatAtMs;
  private long pollByMs;
  // The next poll is late, and the commit that precedes leaving has been requested.
  private boolean overdue;
  // Stays out of the group until the next poll.
  private boolean stalled;
  private boolean closed;
  private long leaveByMs = EventLoop.NEVER;
  private boolean leaveSent;

  GroupSession(
      ConsumerConfig config,
      Brokers brokers,
      Cluster cluster,
      List<String> topics,
      Ownership ownership) {
    this.config = config;
    this.brokers = brokers;
    this.cluster = cluster;
    this.topics = topics;
    this.ownership = ownership;
    loop = brokers.loop;
    commits = new Commits(config, brokers, ownership);
    backoff = new Backoff(brokers, "maintain membership in group " + config.groupId);
    lease = new Lease(config.sessionTimeoutMs);
    pollEnded();
  }

  void pollBegan() {
    pollByMs = EventLoop.NEVER;
    overdue = false;
    if (stalled) {
      stalled = false;
      loop.wake();
    }
  }

  void pollEnded() {
    pollByMs = EventLoop.nowMs() + config.pollIntervalMs;
  }

  /** Polls call this too: after a pause of the process they may run before the event loop does. */
  void checkLease() {
    if (EventLoop.nowMs() >= lease.endMs) {
      expire("the group session timed out");
    }
  }

  /** Drops all partitions without a commit, and joins again. */
  void expire(String why) {
    lease.endMs = EventLoop.NEVER;
    ownership.lose(new MillstreamException("UNKNOWN_MEMBER", why));
    disconnect();
    loop.wake();
  }

  void leaveAndWait() {
    closed = true;
    leave(Errors.closed());
    loop.wake();
    loop.await(() -> !leaving(), leaveByMs);
  }

  void advance() {
    checkLease();
    // Looks again within the interval, so that the end of a poll need not wake the loop.
    if (!stalled && loop.due(Math.min(pollByMs, EventLoop.nowMs() + config.pollIntervalMs))) {
      commitAndLeave();
    }
    if (Call.underWay(stream) && EventLoop.nowMs() >= answerDueMs()) {
      stream.timeOut();
    }
    if (leaving() && (loop.due(leaveByMs) || memberId.isEmpty() && !Call.underWay(stream))) {
      forgetMember();
    }
    if (!Call.underWay(stream)) {
      if (refusal == null && (leaving() || !stalled && !closed) && backoff.due()) {
        join();
      }
    } else if (joined && leaving()) {
      sendLeave();
    } else if (joined) {
      sendHeartbeat();
      // While the watch is down, the offsets may belong to logs that a restore has replaced.
      if (!cluster.stale()) {
        sendCommit();
      }
    }
    loop.wakeAt(Math.min(lease.endMs, answerDueMs()));
  }

  /** A poll during the commit keeps the member in its group. */
  private void commitAndLeave() {
    if (!overdue) {
      overdue = true;
      commits.commitAutomatically();
    }
    if (!commits.pending() || loop.due(pollByMs + config.requestTimeoutMs)) {
      stalled = true;
      String message =
          "no poll within max.poll.interval.ms, so uncommitted records will be delivered again:"
              + " poll more often, lower max.poll.records or raise the interval";
      leave(new MillstreamException("UNKNOWN_MEMBER", message));
    }
  }

  private long answerDueMs() {
    return Math.min(lease.answerDueMs(), commits.answerDueMs());
  }

  private boolean leaving() {
    return leaveByMs != EventLoop.NEVER;
  }

  private void leave(MillstreamException cause) {
    ownership.lose(cause);
    leaveByMs = EventLoop.nowMs() + LEAVE_MS;
  }

  private SessionRequest.Builder request() {
    return SessionRequest.newBuilder().setCorrelationId(++correlationId);
  }

  private void join() {
    var join =
        Join.newBuilder()
            .setGroupId(config.groupId)
            .setMemberId(memberId)
            .setMemberEpoch(memberEpoch)
            .setInstanceId(config.instanceId)
            .setClientId(config.clientId)
            .addAllTopics(subscription())
            .setAssignor(config.assignor)
            .setSessionTimeoutMs(config.sessionTimeoutMs)
            .setRebalanceTimeoutMs(config.pollIntervalMs)
            .addAllOwned(ownership.toWire());
    SessionRequest request = request().setJoin(join).build();
    lease.sent(correlationId, EventLoop.nowMs());
    ownership.changed = false;
    stream =
        brokers.call(
            brokers.any(),
            GroupCoordinatorServiceGrpc.getSessionMethod(),
            request,
            this::received,
            this::broken);
  }

  private void sendHeartbeat() {
    long nowMs = EventLoop.nowMs();
    if (ownership.changed || nowMs >= heartbeatAtMs) {
      ownership.changed = false;
      var heartbeat =
          Heartbeat.newBuilder()
              .setMemberId(memberId)
              .setMemberEpoch(memberEpoch)
              .addAllOwned(ownership.toWire());
      if (!excluded.isEmpty() && nowMs >= includeAtMs) {
        excluded.clear();
        heartbeat.addAllTopics(topics);
      }
      stream.send(request().setHeartbeat(heartbeat).build());
      lease.sent(correlationId, nowMs);
      heartbeatAtMs = nowMs + heartbeatIntervalMs;
    }
    loop.wakeAt(heartbeatAtMs);
  }

  private void sendCommit() {
    List<OffsetCommit> offsets = commits.next(excluded);
    if (!offsets.isEmpty()) {
      var commit =
          SessionCommit.newBuilder()
              .setMemberId(memberId)
              .setMemberEpoch(memberEpoch)
              .addAllOffsets(offsets);
      stream.send(request().setCommit(commit).build());
    }
  }

  private void sendLeave() {
    if (!leaveSent) {
      leaveSent = true;
      boolean comesBack = closed && !config.instanceId.isEmpty();
      var leave =
          Leave.newBuilder()
              .setMemberId(memberId)
              .setTemporary(comesBack)
              .setPollIntervalExceeded(!closed);
      stream.send(request().setLeave(leave).build());
    }
  }

  private void received(SessionResponse message) {
    stream.requestNext();
    switch (message.getKindCase()) {
      case JOINED -> {
        accepted(message.getJoined());
        lease.answered(message.getCorrelationId());
      }
      // Its epoch is not taken: that would confirm an assignment which may still be on its way.
      case HEARTBEAT_ACK -> lease.answered(message.getCorrelationId());
      case ASSIGNMENT -> assigned(message.getAssignment());
      case COMMIT_RESULT -> commits.answered(message.getCommitResult());
      case LEFT -> forgetMember();
      default -> {
        // Later versions may have more to say.
      }
    }
  }

  private void accepted(Joined answer) {
    joined = true;
    memberId = answer.getMemberId();
    memberEpoch = answer.getMemberEpoch();
    if (answer.getSessionTimeoutMs() > 0) {
      lease.timeoutMs = answer.getSessionTimeoutMs();
    }
    heartbeatIntervalMs = lease.timeoutMs / 3;
    for (int wantedMs : List.of(answer.getHeartbeatIntervalMs(), config.heartbeatIntervalMs)) {
      if (wantedMs > 0) {
        heartbeatIntervalMs = Math.min(heartbeatIntervalMs, wantedMs);
      }
    }
    heartbeatAtMs = EventLoop.nowMs() + heartbeatIntervalMs;
    backoff.reset();
  }

  private void assigned(Assignment assignment) {
    if (!joined || leaving()) {
      return;
    }
    ownership.changed |= memberEpoch != assignment.getMemberEpoch();
    memberEpoch = assignment.getMemberEpoch();
    Map<TopicPartition, ByteString> target = new HashMap<>();
    for (TopicPartitions topic : assignment.getPartitionsList()) {
      for (int number : topic.getPartitionsList()) {
        target.put(new TopicPartition(topic.getTopic(), number), topic.getTopicId());
      }
    }
    ownership.assign(target);
  }

  private void broken(MillstreamException error) {
    disconnect();
    if (error.isDenial()) {
      denied(error);
      return;
    }
    backoff.failed(error);
    boolean joinsAgain = error.is("UNKNOWN_MEMBER", "FENCED_MEMBER_EPOCH");
    if (joinsAgain || error.isFinal()) {
      ownership.lose(error);
      forgetMember();
      refusal = joinsAgain ? null : error;
    }
  }

  /**
   * The member keeps its id, and its partitions until the lease expires. If only one of its topics
   * is forbidden, it joins at once without that topic.
   */
  private void denied(MillstreamException error) {
    ownership.denials.report(error);
    List<String> subscribed = subscription();
    String topic = error.resource().orElse("");
    boolean isTopic = error.resourceType().orElse("").equals("topic");
    if (isTopic && subscribed.size() > 1 && subscribed.contains(topic)) {
      excluded.put(topic, error);
      includeAtMs = EventLoop.nowMs() + EXCLUSION_MS;
      return;
    }
    excluded.clear();
    ownership.owned().forEach(reader -> commits.fail(reader, error));
    backoff.denied(error);
    if (leaving()) {
      forgetMember();
    }
  }

  private List<String> subscription() {
    return topics.stream().filter(name -> !excluded.containsKey(name)).toList();
  }

  private void forgetMember() {
    disconnect();
    memberId = "";
    memberEpoch = 0;
    lease.endMs = EventLoop.NEVER;
    leaveByMs = EventLoop.NEVER;
  }

  private void disconnect() {
    Call.cancel(stream);
    joined = false;
    leaveSent = false;
    lease.streamEnded();
    commits.streamEnded();
  }
}
