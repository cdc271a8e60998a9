package dev.millstream;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * The thread and the only lock of a client.
 *
 * <p>All state of a client is guarded by this object's monitor. The thread runs the callbacks of
 * gRPC, then lets every part {@code advance}: look at its state and do what is due. Threads of the
 * application change state under the monitor and {@link #wake} the loop. No code of the application
 * runs under the monitor, so it cannot hold up heartbeats or retries.
 */
final class EventLoop implements Executor {
  static final long NEVER = Long.MAX_VALUE;
  private static final long ORIGIN_NS = System.nanoTime();
  private static final long FULL_HEAP_PAUSE_MS = 100;

  private final BlockingQueue<Runnable> events = new LinkedBlockingQueue<>();
  private long wakeAtMs;
  private Thread thread;
  private Runnable onStop;
  private volatile boolean stopped;
  // The error that has stopped a thread of the client, or null.
  private volatile Throwable crash;

  /** Monotonic, and never negative. */
  static long nowMs() {
    return (System.nanoTime() - ORIGIN_NS) / 1_000_000;
  }

  static void checkInterrupt() {
    if (Thread.currentThread().isInterrupted()) {
      throw new MillstreamException("INTERRUPTED", "the thread was interrupted", true, false, 0);
    }
  }

  /** After a crash, whenCrashed runs outside the monitor, then whenStopped. Both may repeat. */
  void start(String name, Runnable advance, Runnable whenStopped, Runnable whenCrashed) {
    onStop = whenStopped;
    thread = new Thread(() -> run(advance, whenCrashed), name);
    thread.setDaemon(true);
    thread.start();
  }

  @Override
  public void execute(Runnable event) {
    events.add(event);
  }

  void wake() {
    if (events.isEmpty()) {
      execute(() -> {});
    }
  }

  /** Whether the time has come. If not, the loop advances again then. Only for its own thread. */
  boolean due(long atMs) {
    if (nowMs() >= atMs) {
      return true;
    }
    wakeAt(atMs);
    return false;
  }

  /** Holds until the next advance, which has to ask again. */
  void wakeAt(long atMs) {
    wakeAtMs = Math.min(wakeAtMs, atMs);
  }

  void checkRunning() {
    if (stopped) {
      throw stopReason();
    }
  }

  void checkNotCrashed() {
    if (crash != null) {
      throw stopReason();
    }
  }

  MillstreamException stopReason() {
    return crash == null ? Errors.closed() : Errors.crashed(crash);
  }

  /** Lets go of the monitor until the condition holds (true) or the deadline passes (false). */
  synchronized boolean await(BooleanSupplier condition, long deadlineMs) {
    while (!condition.getAsBoolean()) {
      checkRunning();
      checkInterrupt();
      long leftMs = deadlineMs - nowMs();
      if (leftMs <= 0) {
        return false;
      }
      try {
        wait(leftMs);
      } catch (InterruptedException interrupt) {
        Thread.currentThread().interrupt();
      }
    }
    return true;
  }

  synchronized void stop() {
    if (!stopped) {
      stopped = true;
      notifyAll();
      wake();
      onStop.run();
    }
  }

  /** Stops the client, and fails its calls with this cause. Needs no free memory. */
  synchronized void crash(Throwable cause) {
    if (!stopped) {
      crash = cause;
      stopped = true;
      notifyAll();
      thread.interrupt();
    }
  }

  private void run(Runnable advance, Runnable onCrash) {
    try {
      while (!stopped) {
        Runnable first = events.poll(wakeAtMs - nowMs(), TimeUnit.MILLISECONDS);
        synchronized (this) {
          if (first != null && !stopped) {
            first.run();
          }
          for (int left = events.size(); left > 0 && !stopped; left--) {
            events.remove().run();
          }
          wakeAtMs = NEVER;
          if (!stopped) {
            advance.run();
          }
          notifyAll();
        }
      }
    } catch (Throwable cause) {
      crash(cause);
    }
    while (crash != null && !cleanUp(onCrash)) {
      pause();
    }
  }

  /** Uses no other class, because loading one needs memory. */
  private synchronized void pause() {
    try {
      wait(FULL_HEAP_PAUSE_MS);
    } catch (InterruptedException | OutOfMemoryError early) {
      // The next attempt only comes sooner.
    }
  }

  /** Returns false if the heap is still full. */
  private boolean cleanUp(Runnable onCrash) {
    try {
      synchronized (this) {
        Thread.interrupted();
        events.clear();
      }
      onCrash.run();
      synchronized (this) {
        onStop.run();
      }
      Warnings.always(stopReason().getMessage());
      return true;
    } catch (OutOfMemoryError again) {
      return false;
    }
  }
}
