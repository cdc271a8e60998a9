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

  /** A definite failure that a retry cannot mend. */
  MillstreamException(String reason, String message) {
    this(reason, message, false, false, 0);
  }

  /**
   * A name from {@code errors.proto} without its prefix, such as {@code UNKNOWN_TOPIC}, or one of
   * the client's own: {@code CLOSED} and {@code INTERRUPTED}. Later servers may add names.
   */
  public String reason() {
    return reason;
  }

  /** Whether the same call may succeed later. */
  public boolean retriable() {
    return retriable;
  }

  /** Whether the change may have happened anyway: a record sent again may be stored twice. */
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

  /** Whether there is no point in repeating even a request that is safe to repeat. */
  boolean isFinal() {
    return !retriable && !indeterminate;
  }

  MillstreamException withIndeterminate(boolean value) {
    return new MillstreamException(reason, getMessage(), retriable, value, retryAfterMs);
  }
}
