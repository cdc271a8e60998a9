package dev.millstream;

import java.util.ArrayDeque;
import java.util.HashSet;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.BooleanSupplier;

/**
 * The batches whose futures are not complete, and their memory. Futures are completed in order on a
 * thread of their own, because they run the application's callbacks.
 */
final class SendBuffer {
  private final EventLoop loop;
  private final ExecutorService callbacks = Executors.newSingleThreadExecutor(this::newThread);
  private final Set<Batch> batches = new HashSet<>();
  private volatile Thread callbackThread;
  private long freeBytes;

  SendBuffer(EventLoop loop, long bytes) {
    this.loop = loop;
    freeBytes = bytes;
  }

  boolean inCallback() {
    return Thread.currentThread() == callbackThread;
  }

  void awaitRoom(long bytes, long deadlineMs) {
    BooleanSupplier hasRoom =
        () -> {
          if (freeBytes < bytes) {
            sealAll(); // a batch that lingers frees nothing
          }
          return freeBytes >= bytes;
        };
    // A callback would wait for its own thread.
    if (!loop.await(hasRoom, inCallback() ? 0 : deadlineMs)) {
      throw Errors.timedOut("buffer.memory is full of unacknowledged records", null);
    }
  }

  void charge(Batch batch, long bytes) {
    batches.add(batch);
    freeBytes -= bytes;
  }

  void finish(Batch batch, Runnable completeFutures) {
    callbacks.execute(
        () -> {
          synchronized (loop) {
            freeBytes += batch.memoryBytes;
          }
          try {
            completeFutures.run();
          } finally {
            synchronized (loop) {
              batches.remove(batch);
              loop.notifyAll();
            }
          }
        });
  }

  /** Completes some futures of a batch that is not finished yet. */
  void completeEarly(Runnable completeFutures) {
    callbacks.execute(completeFutures);
  }

  void flush() {
    sealAll();
    Queue<Batch> earlier = new ArrayDeque<>(batches);
    loop.await(
        () -> {
          while (!earlier.isEmpty() && !batches.contains(earlier.peek())) {
            earlier.remove();
          }
          return earlier.isEmpty();
        },
        EventLoop.NEVER);
  }

  void close() {
    callbacks.shutdown();
  }

  private void sealAll() {
    for (Batch batch : batches) {
      if (!batch.sealed) {
        batch.sealed = true;
        loop.wake();
      }
    }
  }

  private Thread newThread(Runnable task) {
    callbackThread = new Thread(task, "millstream-callbacks");
    callbackThread.setDaemon(true);
    return callbackThread;
  }
}
