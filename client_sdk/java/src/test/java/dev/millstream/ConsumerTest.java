package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.millstream.v1.Assignment;
import dev.millstream.v1.ErrorReason;
import dev.millstream.v1.Joined;
import dev.millstream.v1.OffsetCommit;
import dev.millstream.v1.OffsetCommitResult;
import dev.millstream.v1.SessionCommitResult;
import dev.millstream.v1.SessionRequest;
import dev.millstream.v1.SessionResponse;
import dev.millstream.v1.SubscribeResponse;
import dev.millstream.v1.SubscribedRecord;
import dev.millstream.v1.TopicPartitions;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

@Timeout(60)
class ConsumerTest {
  private static final Duration LONG = Duration.ofDays(1);
  private static final int HOUR_MS = 3_600_000;

  @AutoClose private final ScriptedBroker broker;

  ConsumerTest() throws IOException {
    broker = new ScriptedBroker();
  }

  /** The common pool may have a single thread, which a blocking call would occupy. */
  private static CompletableFuture<Void> inThread(Runnable call) {
    return CompletableFuture.runAsync(call, Thread::startVirtualThread);
  }

  private Consumer.Builder alone() {
    return Consumer.builder()
        .bootstrapServers(broker.address())
        .topics("orders")
        .set("auto.offset.reset", "earliest");
  }

  private Consumer.Builder member() {
    return alone().groupId("billing").set("auto.commit.interval.ms", HOUR_MS);
  }

  private ScriptedBroker.Asked<SessionRequest, SessionResponse> next(
      Predicate<SessionRequest> wanted) throws InterruptedException {
    var asked = broker.session.take();
    return wanted.test(asked.request()) ? asked : next(wanted);
  }

  private StreamObserver<SessionResponse> admit(int sessionTimeoutMs) throws InterruptedException {
    var join = next(SessionRequest::hasJoin);
    var joined = Joined.newBuilder().setMemberId("m").setSessionTimeoutMs(sessionTimeoutMs);
    join.answers()
        .onNext(
            SessionResponse.newBuilder()
                .setCorrelationId(join.request().getCorrelationId())
                .setJoined(joined)
                .build());
    return join.answers();
  }

  private StreamObserver<SessionResponse> admitWithTwoRecords() throws InterruptedException {
    var session = admit(HOUR_MS);
    assign(session);
    pushTwoRecords(broker.subscriptions.take().answers());
    return session;
  }

  private void assign(StreamObserver<SessionResponse> session) throws InterruptedException {
    var partition =
        TopicPartitions.newBuilder()
            .setTopic("orders")
            .setTopicId(ScriptedBroker.TOPIC_ID)
            .addPartitions(0);
    session.onNext(
        SessionResponse.newBuilder()
            .setAssignment(Assignment.newBuilder().addPartitions(partition))
            .build());
    next(SessionRequest::hasHeartbeat);
  }

  private static void pushTwoRecords(StreamObserver<SubscribeResponse> stream) {
    var record = SubscribedRecord.newBuilder();
    stream.onNext(
        SubscribeResponse.newBuilder()
            .addRecords(record.setOffset(0))
            .addRecords(record.setOffset(1))
            .build());
  }

  /** The very next message must be a commit; returns its offset. */
  private long storeCommit() throws InterruptedException {
    return store(broker.session.take()).getOffset();
  }

  private static OffsetCommit store(ScriptedBroker.Asked<SessionRequest, SessionResponse> commit) {
    var stored =
        SessionCommitResult.newBuilder().addResults(OffsetCommitResult.getDefaultInstance());
    commit.answers().onNext(SessionResponse.newBuilder().setCommitResult(stored).build());
    return commit.request().getCommit().getOffsets(0);
  }

  private void rejectCommit(ErrorReason reason) throws InterruptedException {
    var result =
        SessionCommitResult.newBuilder()
            .addResults(OffsetCommitResult.newBuilder().setError(reason));
    next(SessionRequest::hasCommit)
        .answers()
        .onNext(SessionResponse.newBuilder().setCommitResult(result).build());
  }

  private static String reasonOfPoll(Consumer consumer) {
    return assertThrows(MillstreamException.class, () -> consumer.poll(LONG)).reason();
  }

  @Test
  void takesNoRecordsInAnInterruptedPoll() throws InterruptedException {
    try (var consumer = alone().set("max.poll.records", 1).build()) {
      pushTwoRecords(broker.subscriptions.take().answers());
      consumer.poll(LONG);
      Thread.currentThread().interrupt();
      assertEquals("INTERRUPTED", reasonOfPoll(consumer));
      assertTrue(Thread.interrupted());
      assertEquals(1, consumer.poll(LONG).get(0).offset());
    }
  }

  @Test
  void waitsForASeekIfItMayNotChooseAnOffset() throws InterruptedException {
    try (var consumer = alone().set("auto.offset.reset", "none").build()) {
      assertEquals("NO_COMMITTED_OFFSET", reasonOfPoll(consumer));
      consumer.seek(ScriptedBroker.PARTITION, 5);
      assertEquals(5, broker.subscriptions.take().request().getStart().getOffset());
    }
  }

  @Test
  void tellsTheListenerAndCommitsBeforeItReleases() throws InterruptedException {
    Set<TopicPartition> revoked = new HashSet<>();
    try (var consumer = member().rebalanceListener((self, some) -> revoked.addAll(some)).build()) {
      var session = admitWithTwoRecords();
      consumer.poll(LONG);
      session.onNext(
          SessionResponse.newBuilder().setAssignment(Assignment.getDefaultInstance()).build());
      while (revoked.isEmpty()) {
        consumer.poll(Duration.ofMillis(10));
      }
      assertEquals(2, storeCommit());
      assertEquals(0, next(SessionRequest::hasHeartbeat).request().getHeartbeat().getOwnedCount());
    }
  }

  @Test
  void leavesTheLastPollUncommittedAtClose() throws InterruptedException {
    var builder =
        member().set("max.poll.records", 1).rebalanceListener((self, some) -> self.commit());
    try (var consumer = builder.build()) {
      admitWithTwoRecords();
      consumer.poll(LONG);
      consumer.poll(LONG);
      var closed = inThread(consumer::close);
      assertEquals(1, storeCommit());
      closed.join();
    }
  }

  @Test
  void commitsASeekBackToTheCommittedOffsetWhileAHigherOneIsInFlight() throws InterruptedException {
    try (var consumer = member().set("max.poll.records", 1).build()) {
      admitWithTwoRecords();
      consumer.poll(LONG);
      var first = inThread(consumer::commit);
      assertEquals(1, storeCommit());
      first.join();
      consumer.poll(LONG);
      inThread(consumer::commit);
      var higher = next(SessionRequest::hasCommit);
      consumer.seek(ScriptedBroker.PARTITION, 1);
      var closed = inThread(consumer::close);
      while (!consumer.assignment().isEmpty()) {
        Thread.sleep(1);
      }
      assertFalse(store(higher).getRewind());
      OffsetCommit last = store(next(SessionRequest::hasCommit));
      assertEquals(1, last.getOffset());
      assertTrue(last.getRewind());
      closed.join();
    }
  }

  @Test
  void repeatsARejectedCommitOfTheLogEndOffsetBeforeItReads() throws InterruptedException {
    var builder = member().set("auto.offset.reset", "latest").set("enable.auto.commit", false);
    try (var _ = builder.build()) {
      assign(admit(HOUR_MS));
      rejectCommit(ErrorReason.ERROR_REASON_UNSUPPORTED);
      var repeat = next(SessionRequest::hasCommit);
      assertTrue(broker.subscriptions.isEmpty());
      long offset = store(repeat).getOffset();
      assertEquals(offset, broker.subscriptions.take().request().getStart().getOffset());
    }
  }

  @Test
  void commitsNamedRecordsWithoutLoweringTheOffsetAndCountsTheRest() throws InterruptedException {
    List<String> warnings = new ArrayList<>();
    Logger logger = Logger.getLogger("dev.millstream");
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      admitWithTwoRecords();
      var first = consumer.poll(LONG).subList(0, 1);
      var commit = inThread(() -> assertTrue(consumer.commit(first)));
      assertEquals(1, storeCommit());
      commit.join();
      assertTrue(consumer.commit(first));
      logger.setFilter(line -> warnings.add(line.getMessage()));
    } finally {
      logger.setFilter(null);
    }
    assertTrue(broker.session.stream().noneMatch(asked -> asked.request().hasCommit()));
    assertEquals(1, warnings.size());
    assertTrue(warnings.getFirst().contains("uncommitted records (1)"), warnings.getFirst());
  }

  @Test
  void doesNotCommitAnEqualRecordThatTheProgramHasConstructed() throws InterruptedException {
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      admitWithTwoRecords();
      var constructed = new Record("orders", 0, 0, 0, null, null, List.of());
      assertEquals(constructed, consumer.poll(LONG).getFirst());
      assertThrows(IllegalArgumentException.class, () -> consumer.commit(List.of(constructed)));
    }
  }

  @Test
  void leavesOutRecordsFromBeforeARevocationOrASeek() throws InterruptedException {
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      var session = admitWithTwoRecords();
      var beforeRevocation = consumer.poll(LONG);
      session.onNext(
          SessionResponse.newBuilder().setAssignment(Assignment.getDefaultInstance()).build());
      while (!consumer.assignment().isEmpty()) {
        consumer.poll(Duration.ofMillis(10));
      }
      assertFalse(consumer.commit(beforeRevocation));
      assign(session);
      pushTwoRecords(broker.subscriptions.take().answers());
      var beforeSeek = consumer.poll(LONG);
      assertFalse(consumer.commit(beforeRevocation));
      consumer.seek(ScriptedBroker.PARTITION, 0);
      assertFalse(consumer.commit(beforeSeek));
    }
    assertTrue(broker.session.stream().noneMatch(asked -> asked.request().hasCommit()));
  }

  @Test
  void leavesOutRecordsWhosePartitionIsLostDuringTheirCommit() throws InterruptedException {
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      admitWithTwoRecords();
      var records = consumer.poll(LONG);
      var commit = inThread(() -> assertFalse(consumer.commit(records)));
      next(SessionRequest::hasCommit).refuse("UNKNOWN_MEMBER", "NEVER");
      commit.join();
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"ERROR_REASON_INVALID_COMMIT_OFFSET", "ERROR_REASON_UNKNOWN_TOPIC"})
  void leavesOutRecordsWhoseOffsetWasResetOrWhoseTopicWasDeleted(ErrorReason reason)
      throws InterruptedException {
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      admitWithTwoRecords();
      var records = consumer.poll(LONG);
      var commit = inThread(() -> assertFalse(consumer.commit(records)));
      rejectCommit(reason);
      commit.join();
      commit =
          inThread(() -> assertThrows(MillstreamException.class, () -> consumer.commit(records)));
      rejectCommit(ErrorReason.ERROR_REASON_UNSUPPORTED);
      commit.join();
    }
  }

  @Test
  void failsPollsWithTheErrorThatStoppedItsThread() {
    var crash = new NoClassDefFoundError("in a log handler");
    Logger logger = Logger.getLogger("dev.millstream");
    logger.setFilter(
        _ -> {
          logger.setFilter(null);
          throw crash;
        });
    var consumer = alone().topics("missing").build(); // which causes a warning
    assertEquals(
        crash, assertThrows(MillstreamException.class, () -> consumer.poll(LONG)).getCause());
    assertEquals(crash, assertThrows(MillstreamException.class, consumer::close).getCause());
  }

  @Test
  void rejectsNamedRecordsWhileCommitsAreAutomatic() throws InterruptedException {
    try (var consumer = member().build()) {
      admit(HOUR_MS);
      var error = assertThrows(MillstreamException.class, () -> consumer.commit(List.of()));
      assertTrue(error.getMessage().contains("enable.auto.commit=false"));
    }
  }

  @Test
  void readsNoPartitionUntilItsListenerHasSucceeded() throws InterruptedException {
    var called = new AtomicBoolean();
    var listener =
        new RebalanceListener() {
          @Override
          public void beforeRevoked(Consumer consumer, Set<TopicPartition> partitions) {}

          @Override
          public void afterAssigned(Consumer consumer, Set<TopicPartition> partitions) {
            if (!called.getAndSet(true)) {
              throw new IllegalStateException("the database with the offsets is down");
            }
            consumer.seek(ScriptedBroker.PARTITION, 5);
          }
        };
    try (var consumer = alone().rebalanceListener(listener).build()) {
      pushTwoRecords(broker.subscriptions.take().answers());
      assertThrows(IllegalStateException.class, () -> consumer.poll(LONG));
      assertEquals(List.of(), consumer.poll(Duration.ZERO));
      assertEquals(5, broker.subscriptions.take().request().getStart().getOffset());
    }
  }

  @Test
  void readsMorePartitionsThanAConnectionHasStreams() throws InterruptedException {
    broker.changeTopic(ScriptedBroker.topic(ScriptedBroker.TOPIC_ID, 1_001));
    try (var consumer = alone().build()) {
      for (int left = 1_001; left > 1; left--) {
        broker.subscriptions.take();
      }
      pushTwoRecords(broker.subscriptions.take().answers());
      assertEquals(2, consumer.poll(LONG).size());
    }
  }

  @Test
  void losesItsPartitionsByItsOwnClock() throws InterruptedException {
    try (var consumer = member().build()) {
      var session = admitWithTwoRecords();
      consumer.poll(LONG);
      session.onError(Status.UNAVAILABLE.asException());
      admit(30);
      assertEquals(
          "UNKNOWN_MEMBER", assertThrows(MillstreamException.class, consumer::commit).reason());
      assertEquals(Set.of(), consumer.assignment());
    }
  }

  @Test
  void reportsADeniedSessionAndJoinsAgainWithItsPartitions() throws InterruptedException {
    try (var consumer = member().set("enable.auto.commit", false).build()) {
      admitWithTwoRecords();
      consumer.poll(LONG);
      var commit = inThread(consumer::commit);
      next(SessionRequest::hasCommit).deny("group", "billing");
      var failure = assertThrows(CompletionException.class, commit::join).getCause();
      assertEquals(Optional.of("billing"), ((MillstreamException) failure).resource());
      var denial = assertThrows(MillstreamException.class, () -> consumer.poll(LONG));
      assertEquals(
          List.of("User:u", "READ", "group", "billing"),
          Stream.of(
                  denial.principal(), denial.operation(), denial.resourceType(), denial.resource())
              .map(Optional::orElseThrow)
              .toList());
      assertEquals(List.of(), consumer.poll(Duration.ZERO));
      assertEquals(Set.of(ScriptedBroker.PARTITION), consumer.assignment());
      admit(HOUR_MS);
      commit = inThread(consumer::commit);
      assertEquals(2, storeCommit());
      commit.join();
    }
  }

  @Test
  void joinsWithoutAForbiddenTopicAndDoesNotCommitItsOffsets() throws InterruptedException {
    try (var consumer = member().topics("orders", "other").build()) {
      var session = admitWithTwoRecords();
      consumer.poll(LONG);
      session.onError(Status.UNAVAILABLE.asException());
      next(SessionRequest::hasJoin).deny("topic", "orders");
      var join = next(SessionRequest::hasJoin);
      assertEquals(List.of("other"), join.request().getJoin().getTopicsList());
      broker.session.add(join);
      admit(HOUR_MS);
      var denial = assertThrows(MillstreamException.class, consumer::commit);
      assertEquals(Optional.of("orders"), denial.resource());
    }
  }

  @Test
  void leavesWithoutPollsAndComesBackWithOne() throws InterruptedException {
    try (var consumer = member().set("max.poll.interval.ms", 1_000).build()) {
      admit(HOUR_MS);
      next(SessionRequest::hasLeave);
      while (broker.session.isEmpty()) {
        consumer.poll(Duration.ofMillis(10));
      }
      next(SessionRequest::hasJoin).refuse("GROUP_FULL", "NEVER");
      assertEquals("GROUP_FULL", reasonOfPoll(consumer));
    }
  }
}
