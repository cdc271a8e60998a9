package dev.millstream;

import java.util.TreeMap;

/**
 * When a session ends by the member's own clock. It counts from when an answered heartbeat was
 * sent. The coordinator counts from its arrival, so the member always stops first (invariant 25).
 */
final class Lease {
  long timeoutMs;
  long endMs = EventLoop.NEVER;
  private final TreeMap<Long, Long> sentAtMs = new TreeMap<>();

  Lease(long timeoutMs) {
    this.timeoutMs = timeoutMs;
  }

  void sent(long correlationId, long nowMs) {
    sentAtMs.put(correlationId, nowMs);
  }

  void answered(long correlationId) {
    Long sentMs = sentAtMs.get(correlationId);
    if (sentMs != null) {
      endMs = sentMs + timeoutMs;
      sentAtMs.headMap(correlationId, true).clear();
    }
  }

  /** When to try another broker, early enough to save the session. */
  long answerDueMs() {
    return sentAtMs.isEmpty() ? EventLoop.NEVER : sentAtMs.firstEntry().getValue() + timeoutMs / 2;
  }

  void streamEnded() {
    sentAtMs.clear();
  }
}
