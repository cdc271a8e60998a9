package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class EventLoopTest {
  @Test
  void retriesTheCleanupAfterACrashUntilMemoryIsFree() throws InterruptedException {
    var crash = new OutOfMemoryError("the heap is full");
    var attempts = new AtomicInteger();
    var stopped = new CountDownLatch(1);
    Runnable cleanUp =
        () -> {
          if (attempts.incrementAndGet() < 3) {
            throw new OutOfMemoryError("the heap is still full");
          }
        };
    var loop = new EventLoop();
    loop.start("crashing", () -> {}, stopped::countDown, cleanUp);
    loop.crash(crash);
    stopped.await();
    assertEquals(3, attempts.get());
    assertEquals(crash, loop.stopReason().getCause());
  }
}
