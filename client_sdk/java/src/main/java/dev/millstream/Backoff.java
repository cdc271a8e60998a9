package dev.millstream;

import java.util.concurrent.ThreadLocalRandom;

/** The pauses between the attempts at one thing. */
final class Backoff {
  int failures;
  MillstreamException lastError;
  private final Brokers brokers;
  private final String activity;
  private long retryAtMs;

  Backoff(Brokers brokers, String activity) {
    this.brokers = brokers;
    this.activity = activity;
  }

  boolean due() {
    return brokers.loop.due(retryAtMs);
  }

  void failed(MillstreamException error) {
    ClientConfig config = brokers.config;
    long pauseMs = Math.min(config.backoffMaxMs, (long) config.backoffMs << Math.min(failures, 20));
    long spreadMs = Math.round(pauseMs * ThreadLocalRandom.current().nextDouble(0.8, 1.2));
    retryAtMs = EventLoop.nowMs() + Math.max(spreadMs, error.retryAfterMs());
    lastError = error;
    // A single failure is routine: a leader has moved, or a topic is only just being made.
    if (++failures > 1) {
      brokers.warnings.rarely(activity, error);
    }
  }

  void denied(MillstreamException error) {
    failed(error);
    retryAtMs = Math.max(retryAtMs, EventLoop.nowMs() + Denials.PAUSE_MS);
  }

  void reset() {
    failures = 0;
    retryAtMs = 0;
    lastError = null;
  }
}
