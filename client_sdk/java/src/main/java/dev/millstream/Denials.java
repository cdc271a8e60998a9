package dev.millstream;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * The missing permissions and failed logins that a consumer has yet to report.
 *
 * <p>A denial does not stop a consumer. The denied request is retried, so that a grant or a new
 * token takes effect, and one poll throws the error after each attempt.
 */
final class Denials {
  // The pause before a denied request is retried. Brokers audit each denial.
  static final long PAUSE_MS = 2_000;
  // The partitions of a topic are denied one after another, and should cause one error.
  private static final long QUIET_MS = PAUSE_MS / 2;

  // By message, oldest first.
  private final Map<String, MillstreamException> pending = new LinkedHashMap<>();
  private final Map<String, Long> quietUntilMs = new HashMap<>();

  /** Queues an error for the next poll, unless the same error was queued a moment ago. */
  void report(MillstreamException error) {
    long nowMs = EventLoop.nowMs();
    quietUntilMs.values().removeIf(untilMs -> untilMs <= nowMs);
    if (quietUntilMs.putIfAbsent(error.getMessage(), nowMs + QUIET_MS) == null) {
      pending.put(error.getMessage(), error);
    }
  }

  boolean hasNews() {
    return !pending.isEmpty();
  }

  /** Throws the oldest pending error, once. */
  void throwNext() {
    if (hasNews()) {
      throw pending.remove(pending.keySet().iterator().next());
    }
  }
}
