package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.millstream.v1.PublishRequest;
import dev.millstream.v1.PublishResponse;
import io.grpc.Status;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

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
  void failsASendAfterClose() {
    var producer = builder().build();
    producer.close();
    assertEquals("CLOSED", failure(producer.send(RECORD)).reason());
  }
}
