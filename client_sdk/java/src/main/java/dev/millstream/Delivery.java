package dev.millstream;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * The outcome of one send, which notices whether the application has received its failure.
 *
 * <p>Stages that the JDK derives without asking the future, such as those of {@link
 * CompletableFuture#allOf}, are invisible here. A flush then reports the failure a second time.
 */
final class Delivery {
  final CompletableFuture<Receipt> future = new Stage<>();
  private final SendBuffer buffer;
  private MillstreamException error;
  private boolean reported;
  private UnreportedFailures.Failure unreported;

  Delivery(SendBuffer buffer) {
    this.buffer = buffer;
  }

  void fail(MillstreamException cause) {
    synchronized (this) {
      error = cause;
    }
    // First, so that another thread's flush does not report what a callback is about to receive.
    future.completeExceptionally(cause);
    synchronized (this) {
      if (!reported) {
        unreported = buffer.failures.add(cause);
      }
    }
  }

  /** A stage may also fail for another reason, such as a timeout or the failure of another send. */
  private synchronized void received(Throwable thrown) {
    if (!reported && error != null && (thrown == error || thrown.getCause() == error)) {
      reported = true;
      if (unreported != null) {
        buffer.failures.remove(unreported);
      }
    }
  }

  /** The future, or a stage that depends on it. Overrides all methods that reveal a failure. */
  private final class Stage<T> extends CompletableFuture<T> {
    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
      return new Stage<>();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
      checkMayWait();
      try {
        return super.get();
      } catch (ExecutionException thrown) {
        received(thrown);
        throw thrown;
      }
    }

    @Override
    public T get(long timeout, TimeUnit unit)
        throws InterruptedException, ExecutionException, TimeoutException {
      try {
        return super.get(timeout, unit);
      } catch (ExecutionException thrown) {
        received(thrown);
        throw thrown;
      }
    }

    @Override
    public T join() {
      checkMayWait();
      try {
        return super.join();
      } catch (CompletionException thrown) {
        received(thrown);
        throw thrown;
      }
    }

    @Override
    public T getNow(T valueIfAbsent) {
      return isDone() ? join() : valueIfAbsent;
    }

    @Override
    public Throwable exceptionNow() {
      Throwable thrown = super.exceptionNow();
      received(thrown);
      return thrown;
    }

    @Override
    public CompletableFuture<T> whenComplete(BiConsumer<? super T, ? super Throwable> action) {
      // With such an action, orTimeout and completeOnTimeout cancel their timers.
      boolean ofJdk = action.getClass().getModule() == CompletableFuture.class.getModule();
      return ofJdk ? super.whenComplete(action) : watched(super.whenComplete(action));
    }

    @Override
    public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> action) {
      return watched(super.whenCompleteAsync(action));
    }

    @Override
    public CompletableFuture<T> whenCompleteAsync(
        BiConsumer<? super T, ? super Throwable> action, Executor executor) {
      return watched(super.whenCompleteAsync(action, executor));
    }

    @Override
    public <U> CompletableFuture<U> handle(BiFunction<? super T, Throwable, ? extends U> handler) {
      return watched(super.handle(handler));
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(
        BiFunction<? super T, Throwable, ? extends U> handler) {
      return watched(super.handleAsync(handler));
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(
        BiFunction<? super T, Throwable, ? extends U> handler, Executor executor) {
      return watched(super.handleAsync(handler, executor));
    }

    @Override
    public CompletableFuture<T> exceptionally(Function<Throwable, ? extends T> handler) {
      return watched(super.exceptionally(handler));
    }

    @Override
    public CompletableFuture<T> exceptionallyAsync(Function<Throwable, ? extends T> handler) {
      return watched(super.exceptionallyAsync(handler));
    }

    @Override
    public CompletableFuture<T> exceptionallyAsync(
        Function<Throwable, ? extends T> handler, Executor executor) {
      return watched(super.exceptionallyAsync(handler, executor));
    }

    @Override
    public CompletableFuture<T> exceptionallyCompose(
        Function<Throwable, ? extends CompletionStage<T>> handler) {
      return watched(super.exceptionallyCompose(handler));
    }

    @Override
    public CompletableFuture<T> exceptionallyComposeAsync(
        Function<Throwable, ? extends CompletionStage<T>> handler) {
      return watched(super.exceptionallyComposeAsync(handler));
    }

    @Override
    public CompletableFuture<T> exceptionallyComposeAsync(
        Function<Throwable, ? extends CompletionStage<T>> handler, Executor executor) {
      return watched(super.exceptionallyComposeAsync(handler, executor));
    }

    /** Counts a failure of this stage as reported, because the next stage receives it. */
    private <U> CompletableFuture<U> watched(CompletableFuture<U> next) {
      super.exceptionally(
          thrown -> {
            received(thrown);
            return null;
          });
      return next;
    }

    private void checkMayWait() {
      if (!isDone() && !future.isDone()) {
        buffer.rejectInCallback("waiting for a send");
      }
    }
  }
}
