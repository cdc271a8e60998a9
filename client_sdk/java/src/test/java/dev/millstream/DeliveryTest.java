package dev.millstream;

import static java.util.concurrent.TimeUnit.DAYS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class DeliveryTest {
  private final SendBuffer buffer = new SendBuffer(new EventLoop(), 0);
  private final Delivery delivery = new Delivery(buffer);

  interface Use {
    void of(CompletableFuture<Receipt> future) throws Exception;
  }

  static Stream<Use> stagesThatReceiveTheFailure() {
    return Stream.of(
        future -> future.whenComplete((_, _) -> {}),
        future -> future.whenCompleteAsync((_, _) -> {}),
        future -> future.whenCompleteAsync((_, _) -> {}, _ -> {}),
        future -> future.handle((_, _) -> 0),
        future -> future.handleAsync((_, _) -> 0),
        future -> future.handleAsync((_, _) -> 0, _ -> {}),
        future -> future.exceptionally(_ -> null),
        future -> future.exceptionallyAsync(_ -> null),
        future -> future.exceptionallyAsync(_ -> null, _ -> {}),
        future -> future.exceptionallyCompose(CompletableFuture::failedFuture),
        future -> future.exceptionallyComposeAsync(CompletableFuture::failedFuture),
        future -> future.exceptionallyComposeAsync(CompletableFuture::failedFuture, _ -> {}),
        future -> future.thenApply(Receipt::offset).thenRun(() -> {}).exceptionally(_ -> null));
  }

  static Stream<Use> callsThatReceiveTheFailure() {
    return Stream.concat(
        stagesThatReceiveTheFailure(),
        Stream.of(
            future -> assertThrows(CompletionException.class, future::join),
            future -> assertThrows(CompletionException.class, () -> future.getNow(null)),
            future -> assertThrows(ExecutionException.class, future::get),
            future -> assertThrows(ExecutionException.class, () -> future.get(1, DAYS)),
            future -> assertThrows(CompletionException.class, future.thenRun(() -> {})::join),
            CompletableFuture::exceptionNow));
  }

  static Stream<Use> usesThatMissTheFailure() {
    var another = CompletableFuture.<Receipt>failedFuture(new IllegalStateException());
    return Stream.of(
        _ -> {},
        future -> future.thenAccept(_ -> {}),
        future -> future.orTimeout(1, DAYS),
        future -> future.completeOnTimeout(null, 1, DAYS),
        future -> future.getNow(null),
        future -> future.cancel(true),
        future -> future.acceptEither(another, _ -> {}).exceptionally(_ -> null),
        CompletableFuture::allOf);
  }

  private static MillstreamException error(Object message) {
    return new MillstreamException("RECORD_TOO_LARGE", message.toString());
  }

  /** Returns the message of the error that a flush throws, or null. */
  private String flush() {
    try {
      buffer.flush();
      return null;
    } catch (MillstreamException error) {
      return error.getMessage();
    }
  }

  @ParameterizedTest
  @MethodSource("stagesThatReceiveTheFailure")
  void flushOmitsAFailureThatAnEarlierStageReceives(Use use) throws Exception {
    use.of(delivery.future);
    delivery.fail(error("large"));
    assertEquals(null, flush());
  }

  @ParameterizedTest
  @MethodSource("callsThatReceiveTheFailure")
  void flushOmitsAFailureThatTheProgramReadsLater(Use use) throws Exception {
    delivery.fail(error("large"));
    use.of(delivery.future);
    assertEquals(null, flush());
  }

  @ParameterizedTest
  @MethodSource("usesThatMissTheFailure")
  void flushThrowsAFailureThatTheProgramHasMissedOnce(Use use) throws Exception {
    use.of(delivery.future);
    delivery.fail(error("large"));
    assertEquals("1 record failed: large", flush());
    assertEquals(null, flush());
  }

  @Test
  void flushDuringTheExitStillThrowsAFailureThatTheExitHookHasLogged() {
    delivery.fail(error("large"));
    buffer.flushAtExit();
    assertEquals("1 record failed: large", flush());
  }

  @Test
  void flushCountsMoreFailuresThanItKeeps() {
    List<Delivery> all = Stream.generate(() -> new Delivery(buffer)).limit(3_000).toList();
    IntStream.range(0, all.size()).forEach(index -> all.get(index).fail(error(index)));
    IntStream.of(0, 0, 1, 2_000).forEach(index -> all.get(index).future.exceptionNow());
    assertEquals("2997 records failed, the first with: 2", flush());
  }

  @Test
  void closeThrowsTheFailureOfASendWithoutHidingAnotherException() {
    var thrown =
        assertThrows(
            IllegalStateException.class,
            () -> {
              try (var producer = Producer.builder().build()) {
                producer.send(ProducerRecord.to("orders").value(new byte[2 << 20]));
                throw new IllegalStateException();
              }
            });
    assertEquals("RECORD_TOO_LARGE", ((MillstreamException) thrown.getSuppressed()[0]).reason());
  }
}
