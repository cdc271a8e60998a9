package dev.millstream;

import java.util.ArrayDeque;
import java.util.HashSet;
import java.util.List;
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
  // How long an exiting program waits while no batch finishes.
  private static final long EXIT_STALL_MS = 5_000;

  final UnreportedFailures failures = new UnreportedFailures();
  private final EventLoop loop;
  private final ExecutorService callbacks = Executors.newSingleThreadExecutor(this::newThread);
  private final Set<Batch> batches = new HashSet<>();
  private volatile Thread callbackThread;
  private long freeBytes;

  SendBuffer(EventLoop loop, long bytes) {
    this.loop = loop;
    freeBytes = bytes;
  }

  void rejectInCallback(String activity) {
    if (inCallback()) {
      throw new IllegalStateException(activity + " would deadlock in a callback");
    }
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
    complete(
        () -> {
          synchronized (loop) {
            freeBytes += batch.memoryBytes;
          }
          completeFutures.run();
          synchronized (loop) {
            batches.remove(batch);
            loop.notifyAll();
          }
        });
  }

  /** Runs a task that completes some futures of a batch. */
  void complete(Runnable task) {
    callbacks.execute(
        () -> {
          try {
            task.run();
          } catch (Throwable cause) { // not of a callback: its future keeps what it throws
            loop.crash(cause);
          }
        });
  }

  /** Waits for all earlier records, and throws the first failure that is not reported yet. */
  void flush() {
    sealAll();
    Queue<Batch> earlier = new ArrayDeque<>(batches);
    loop.await(() -> allFinished(earlier), EventLoop.NEVER);
    loop.checkNotCrashed();
    failures.throwFirst();
  }

  /** Sends the records of a producer that is still open. Other shutdown hooks may be using it. */
  void flushAtExit() {
    synchronized (loop) {
      sealAll();
      Queue<Batch> earlier = new ArrayDeque<>(batches);
      if (!earlier.isEmpty()) {
        Warnings.always("the program is exiting without closing a producer; sending its records");
      }
      try {
        for (int before = Integer.MAX_VALUE; earlier.size() < before; ) {
          before = earlier.size();
          loop.await(() -> allFinished(earlier), EventLoop.nowMs() + EXIT_STALL_MS);
          earlier.retainAll(batches);
        }
        if (!earlier.isEmpty()) {
          int count = earlier.stream().mapToInt(batch -> batch.records.size()).sum();
          Warnings.always("records that were not acknowledged before the exit: " + count);
        }
      } catch (MillstreamException error) {
        Warnings.always(error.getMessage());
      }
      // It stays unreported, because the program may still flush, and then commit its input.
      if (failures.first() instanceof MillstreamException first) {
        Warnings.always(first.getMessage());
      }
    }
  }

  /** Fails all futures on the calling thread, because the callbacks' thread may have failed. */
  void failAfterCrash() {
    List<Batch> all;
    synchronized (loop) {
      all = List.copyOf(batches);
    }
    MillstreamException error = loop.stopReason();
    all.forEach(batch -> batch.failIncomplete(error));
  }

  void close() {
    callbacks.shutdown();
  }

  private boolean inCallback() {
    return Thread.currentThread() == callbackThread;
  }

  /** Removes the finished batches from the head of a queue, and returns whether it is empty. */
  private boolean allFinished(Queue<Batch> some) {
    while (!some.isEmpty() && !batches.contains(some.peek())) {
      some.remove();
    }
    return some.isEmpty();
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
