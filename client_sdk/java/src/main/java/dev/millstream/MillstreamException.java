package dev.millstream;

import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** A failure of the cluster, the network or the configuration. */
public final class MillstreamException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String reason;
  private final boolean retriable;
  private final boolean indeterminate;
  private final long retryAfterMs;
  // The metadata of a denial, and null for other errors. Unlike Map, HashMap is serializable.
  private final HashMap<String, String> denial;
  // The indexes of the records of a batch that a policy rejects.
  private final BitSet rejectedRecords = new BitSet();

  MillstreamException(
      String reason, String message, boolean retriable, boolean indeterminate, long retryAfterMs) {
    this(reason, message, retriable, indeterminate, retryAfterMs, null);
  }

  MillstreamException(
      String reason,
      String message,
      boolean retriable,
      boolean indeterminate,
      long retryAfterMs,
      Map<String, String> denial) {
    super(message);
    this.reason = reason;
    this.retriable = retriable;
    this.indeterminate = indeterminate;
    this.retryAfterMs = retryAfterMs;
    this.denial = denial == null ? null : new HashMap<>(denial);
  }

  /** Creates an error that is neither retriable nor indeterminate. */
  MillstreamException(String reason, String message) {
    this(reason, message, false, false, 0);
  }

  /**
   * Returns a name from {@code errors.proto} without its prefix, such as {@code UNKNOWN_TOPIC}, or
   * one of the client's own reasons, {@code CLOSED} and {@code INTERRUPTED}. Newer servers may add
   * reasons. If an error such as {@link OutOfMemoryError} stops a thread of the client, all calls
   * fail with {@code INTERNAL}, and that error is the cause.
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

  /** For {@code PERMISSION_DENIED}, returns the caller, such as {@code User:orders}. */
  public Optional<String> principal() {
    return detail("principal");
  }

  /** For {@code PERMISSION_DENIED}, returns the missing permission, such as {@code WRITE}. */
  public Optional<String> operation() {
    return detail("operation");
  }

  /** For {@code PERMISSION_DENIED}, returns {@code topic}, {@code group} or {@code cluster}. */
  public Optional<String> resourceType() {
    return detail("resource_type");
  }

  /**
   * For {@code PERMISSION_DENIED}, returns the name of the topic or group. It is a topic's id in
   * hexadecimal if the request had only the id, and the caller may not describe the topic.
   */
  public Optional<String> resource() {
    return detail("resource");
  }

  @Override
  public String toString() {
    return getClass().getName() + ": " + reason + ": " + getMessage();
  }

  long retryAfterMs() {
    return retryAfterMs;
  }

  /** Creates the error for the records with some indexes, such as {@code 0,4-7}. */
  static MillstreamException ofRejectedRecords(String reason, String message, String listed) {
    MillstreamException error = new MillstreamException(reason, message);
    for (String run : listed.split(",")) {
      String[] ends = run.split("-");
      int last = Integer.parseInt(ends[ends.length - 1]);
      error.rejectedRecords.set(Integer.parseInt(ends[0]), last + 1);
    }
    return error;
  }

  BitSet rejectedRecords() {
    return rejectedRecords;
  }

  boolean is(String... reasons) {
    return List.of(reasons).contains(reason);
  }

  /** Returns whether it is pointless to retry even an idempotent request. */
  boolean isFinal() {
    return !retriable && !indeterminate;
  }

  /** Returns whether the call needs a new permission or other credentials to succeed. */
  boolean isDenial() {
    // INVALID_CONFIG: the client does not send its credentials to a broker's address without TLS.
    return isFinal() && is("PERMISSION_DENIED", "UNAUTHENTICATED", "INVALID_CONFIG");
  }

  MillstreamException withIndeterminate(boolean value) {
    return copy(getMessage(), value);
  }

  MillstreamException withMessage(String message) {
    return copy(message, indeterminate);
  }

  private MillstreamException copy(String message, boolean inDoubt) {
    var copy = new MillstreamException(reason, message, retriable, inDoubt, retryAfterMs, denial);
    copy.initCause(getCause());
    return copy;
  }

  private Optional<String> detail(String key) {
    return Optional.ofNullable(denial).map(metadata -> metadata.get(key));
  }
}
