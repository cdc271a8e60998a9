package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import dev.millstream.v1.PublishRequest;
import dev.millstream.v1.PublishResponse;
import io.grpc.Status;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

@Timeout(60)
class ProducerTest {
  private static final ProducerRecord RECORD = ProducerRecord.to("orders").value(new byte[10_000]);

  @AutoClose private final ScriptedBroker broker;

  ProducerTest() throws IOException {
    broker = new ScriptedBroker();
  }

  private Producer.Builder builder() {
    return Producer.builder().bootstrapServers(broker.address());
  }

  private PublishRequest acknowledge() throws InterruptedException {
    var asked = broker.publishes.take();
    ScriptedBroker.answer(asked.answers(), PublishResponse.getDefaultInstance());
    return asked.request();
  }

  private static MillstreamException failure(CompletableFuture<?> future) {
    return (MillstreamException) assertThrows(CompletionException.class, future::join).getCause();
  }

  @Test
  void neverSendsABatchInDoubtUnderAnotherEpoch() throws InterruptedException {
    try (var producer = builder().build()) {
      var receipt = producer.send(RECORD);
      var first = broker.publishes.take();
      producer.send(ProducerRecord.to("orders").value("next"));
      first.answers().onError(Status.UNAVAILABLE.asException());
      var repeat = broker.publishes.take();
      repeat.refuse("UNKNOWN_PRODUCER", "NEVER");
      PublishRequest next = acknowledge();
      assertEquals(first.request(), repeat.request());
      assertTrue(failure(receipt).indeterminate());
      assertEquals("next", next.getRecords(0).getValue().toStringUtf8());
      assertEquals(1, next.getProducerEpoch());
      assertEquals(0, next.getBaseSequence());
    }
  }

  @Test
  void takesADuplicateAsASuccessWithoutAnOffset() throws InterruptedException {
    try (var producer = builder().build()) {
      var receipt = producer.send(RECORD);
      broker.publishes.take().refuse("DUPLICATE_SEQUENCE", "NEVER");
      assertTrue(receipt.join().offset().isEmpty());
      producer.send(RECORD);
      assertEquals(1, acknowledge().getBaseSequence());
    }
  }

  @Test
  void givesUpOnASilentBroker() {
    try (var producer = builder().set("delivery.timeout.ms", 100).build()) {
      assertEquals("TIMED_OUT", failure(producer.send(RECORD)).reason());
    }
  }

  @Test
  void waitsForMemoryAndStopsLingering() throws InterruptedException {
    try (var producer = builder().set("buffer.memory", 16_384).set("linger.ms", 100_000).build()) {
      producer.send(RECORD);
      Thread.currentThread().interrupt();
      var second = producer.send(RECORD);
      assertTrue(Thread.interrupted());
      assertEquals(1, acknowledge().getRecordsCount());
      assertEquals("INTERRUPTED", failure(second).reason());
    }
  }

  @Test
  void refusesAFlushThatWouldWaitForItself() throws InterruptedException {
    try (var producer = builder().build()) {
      var flushed = producer.send(RECORD).thenRun(producer::flush);
      acknowledge();
      Throwable cause = assertThrows(CompletionException.class, flushed::join).getCause();
      assertEquals(IllegalStateException.class, cause.getClass());
    }
  }

  @Test
  void refusesToWaitForAnotherSendInACallback() throws InterruptedException {
    try (var producer = builder().build()) {
      var waited = producer.send(RECORD).thenRun(() -> producer.send(RECORD).join());
      acknowledge();
      acknowledge();
      Throwable cause = assertThrows(CompletionException.class, waited::join).getCause();
      assertEquals(IllegalStateException.class, cause.getClass());
    }
  }

  @Test
  void continuesAfterACallbackAndALogHandlerThrow() throws InterruptedException {
    Logger logger = Logger.getLogger("dev.millstream");
    logger.setFilter(
        _ -> {
          throw new IllegalStateException("the log is full");
        });
    try (var producer = builder().build()) {
      producer
          .send(RECORD)
          .whenComplete(
              (_, _) -> {
                throw new AssertionError("a bug of the program");
              });
      broker.publishes.take().refuse("INVALID_REQUEST", "NEVER");
      var next = producer.send(RECORD);
      acknowledge();
      assertEquals(0, next.join().partition());
    } finally {
      logger.setFilter(null);
    }
  }

  @Test
  void sendsWhatAReusedArrayAndRecordHeldAtTheTime() throws InterruptedException {
    try (var producer = builder().set("linger.ms", 100_000).build()) {
      byte[] bytes = {'a'};
      var record = ProducerRecord.to("orders").key(bytes).value(bytes).header("h", bytes);
      producer.send(record);
      bytes[0] = 'b';
      producer.send(record.value(bytes));
      Thread.startVirtualThread(producer::flush);
      PublishRequest request = acknowledge();
      assertEquals(List.of("a", "b"), values(request));
      assertEquals("a", request.getRecords(1).getKey().toStringUtf8());
      assertEquals("a", request.getRecords(1).getHeaders(0).getValue().toStringUtf8());
    }
  }

  private static List<String> values(PublishRequest request) {
    return request.getRecordsList().stream().map(one -> one.getValue().toStringUtf8()).toList();
  }

  /** Sends one batch with a producer that lingers. */
  private static List<CompletableFuture<Receipt>> sendBatch(Producer producer, String... values) {
    var record = ProducerRecord.to("orders");
    var futures = Stream.of(values).map(one -> producer.send(record.value(one))).toList();
    futures.forEach(future -> future.exceptionally(_ -> null));
    Thread.startVirtualThread(producer::flush);
    return futures;
  }

  @ParameterizedTest
  @ValueSource(strings = {"RECORD_TOO_LARGE", "INVALID_REQUEST"})
  void isolatesBadRecordsWithoutGapsInTheSequence(String reason) throws InterruptedException {
    try (var producer = builder().set("linger.ms", 100_000).build()) {
      var futures = sendBatch(producer, "bad", "1", "2", "bad", "bad", "3", "4");
      List<String> stored = new ArrayList<>();
      while (!stored.contains("4")) {
        var asked = broker.publishes.take();
        assertEquals(stored.size(), asked.request().getBaseSequence());
        if (values(asked.request()).contains("bad")) {
          asked.refuse(reason, "NEVER");
        } else {
          stored.addAll(values(asked.request()));
          ScriptedBroker.answer(asked.answers(), PublishResponse.getDefaultInstance());
        }
      }
      producer.flush();
      assertEquals(List.of("1", "2", "3", "4"), stored);
      assertEquals(
          List.of(true, false, false, true, true, false, false),
          futures.stream().map(CompletableFuture::isCompletedExceptionally).toList());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void failsARejectedBatchThatAnEarlierAttemptMayHaveStored(boolean divided)
      throws InterruptedException {
    try (var producer = builder().set("linger.ms", 100_000).build()) {
      var futures = sendBatch(producer, "large", "next");
      if (divided) {
        broker.publishes.take().refuse("RECORD_TOO_LARGE", "NEVER");
      }
      broker.publishes.take().answers().onError(Status.UNAVAILABLE.asException());
      broker.publishes.take().refuse("RECORD_TOO_LARGE", "NEVER");
      futures.forEach(future -> assertTrue(failure(future).indeterminate()));
    }
  }

  @Test
  void failsAPendingKeyThatBelongsElsewhereInARecreatedTopic() {
    try (var producer = builder().set("linger.ms", 100_000).build()) {
      var pending = producer.send(ProducerRecord.to("orders").key("customer"));
      broker.changeTopic(ScriptedBroker.topic(ByteString.copyFromUtf8("another id"), 5));
      assertEquals("UNKNOWN_TOPIC", failure(pending).reason());
      assertTrue(broker.publishes.isEmpty());
    }
  }

  @Test
  void failsPendingAndLaterCallsWithTheErrorThatStoppedItsThread() throws InterruptedException {
    var crash = new OutOfMemoryError("in a log handler");
    Logger logger = Logger.getLogger("dev.millstream");
    logger.setFilter(
        _ -> {
          logger.setFilter(null);
          throw crash;
        });
    var producer = builder().build();
    var pending = producer.send(RECORD);
    // The second failure is logged.
    broker.publishes.take().refuse("NOT_ENOUGH_REPLICAS", "LATER");
    broker.publishes.take().refuse("NOT_ENOUGH_REPLICAS", "LATER");
    assertEquals(crash, failure(pending).getCause());
    assertEquals(crash, failure(producer.send(RECORD)).getCause());
    assertEquals(crash, assertThrows(MillstreamException.class, producer::flush).getCause());
    assertEquals(crash, assertThrows(MillstreamException.class, producer::close).getCause());
  }

  @Test
  void failsASendAfterClose() {
    var producer = builder().build();
    producer.close();
    assertEquals("CLOSED", failure(producer.send(RECORD)).reason());
  }
}
