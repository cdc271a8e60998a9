package dev.millstream;

import java.util.List;

/** A failure of the cluster, the network or the configuration. */
public final class MillstreamException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String reason;
  private final boolean retriable;
  private final boolean indeterminate;
  private final long retryAfterMs;

  MillstreamException(
      String reason, String message, boolean retriable, boolean indeterminate, long retryAfterMs) {
    super(message);
    this.reason = reason;
    this.retriable = retriable;
    this.indeterminate = indeterminate;
    this.retryAfterMs = retryAfterMs;
  }

  /** Creates an error that is neither retriable nor indeterminate. */
  MillstreamException(String reason, String message) {
    this(reason, message, false, false, 0);
  }

  /**
   * Returns a name from {@code errors.proto} without its prefix, such as {@code UNKNOWN_TOPIC}, or
   * one of the client's own reasons, {@code CLOSED} and {@code INTERRUPTED}. Newer servers may add
   * reasons.
   */
  public String reason() {
    return reason;
  }

  /** Returns whether the same call may succeed later. */
  public boolean retriable() {
    return retriable;
  }

  /**
   * Returns whether the change may have taken effect despite the error. If so, sending the record
   * again may create a duplicate.
   */
  public boolean indeterminate() {
    return indeterminate;
  }

  @Override
  public String toString() {
    return getClass().getName() + ": " + reason + ": " + getMessage();
  }

  long retryAfterMs() {
    return retryAfterMs;
  }

  boolean is(String... reasons) {
    return List.of(reasons).contains(reason);
  }

  /** Returns whether it is pointless to retry even an idempotent request. */
  boolean isFinal() {
    return !retriable && !indeterminate;
  }

  MillstreamException withIndeterminate(boolean value) {
    return new MillstreamException(reason, getMessage(), retriable, value, retryAfterMs);
  }
}
