package dev.millstream;

import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Runs the token callback on its own thread, and protects the client if it throws or blocks. */
final class TokenSource {
  // A callback can ignore its interrupt, so threads that never return would otherwise accumulate.
  static final int THREADS_MAX = 4;

  private final Callable<Token> callback;
  private final int timeoutMs;
  private final AtomicInteger threads = new AtomicInteger();

  /** A usable token, or else a description of the problem that contains no secret. */
  record Result(Token token, String problem) {}

  TokenSource(Callable<Token> callback, int timeoutMs) {
    this.callback = callback;
    this.timeoutMs = timeoutMs;
  }

  /** Returns a future that completes normally within the timeout. */
  CompletableFuture<Result> obtain() {
    if (threads.get() >= THREADS_MAX) {
      String problem = "its last " + THREADS_MAX + " calls are still blocked";
      return CompletableFuture.completedFuture(new Result(null, problem));
    }
    var result = new CompletableFuture<Result>();
    Thread thread = new Thread(() -> result.complete(call()), "millstream-token-callback");
    thread.setDaemon(true);
    thread.start();
    threads.incrementAndGet();
    return result
        .orTimeout(timeoutMs, TimeUnit.MILLISECONDS)
        .exceptionally(
            late -> {
              thread.interrupt();
              return new Result(null, "it did not return within request.timeout.ms");
            });
  }

  private Result call() {
    try {
      Token token = callback.call();
      return token != null && Login.isToken(token.value())
          ? new Result(token, null)
          : new Result(null, "it must return " + Login.TOKEN_RULE);
    } catch (Throwable error) {
      // The exception's message may quote a request or a response.
      StackTraceElement[] stack = error.getStackTrace();
      String place = stack.length == 0 ? "" : " at " + stack[0];
      return new Result(null, "it threw " + error.getClass().getName() + place);
    } finally {
      threads.decrementAndGet();
    }
  }
}
