package dev.millstream;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import dev.millstream.v1.ErrorReason;
import dev.millstream.v1.RetryAdvice;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.util.Objects;
import java.util.Set;

/** Makes exceptions of the forms in which failures arrive. */
final class Errors {
  // For errors without advice, and advice that is too new for this client.
  private static final Set<String> RETRIABLE =
      Set.of(
          "COORDINATOR_LOADING",
          "DISK_FULL",
          "FENCED_LEADER_EPOCH",
          "LEADER_NOT_AVAILABLE",
          "NODE_SHUTTING_DOWN",
          "NOT_CONTROLLER",
          "NOT_COORDINATOR",
          "NOT_ENOUGH_REPLICAS",
          "NOT_LEADER",
          "OFFSET_NOT_AVAILABLE",
          "STALE_MEMBER_EPOCH",
          "THROTTLED",
          "UNKNOWN_LEADER_EPOCH",
          "UNKNOWN_PARTITION",
          "UNKNOWN_TOPIC",
          "UNRELEASED_INSTANCE");
  private static final Set<String> INDETERMINATE =
      Set.of(
          "INTERNAL",
          "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
          "QUORUM_UNAVAILABLE",
          "STORAGE_ERROR",
          "TIMED_OUT",
          "UNAVAILABLE");

  private Errors() {}

  static MillstreamException closed() {
    return new MillstreamException("CLOSED", "the client is closed");
  }

  static MillstreamException crashed(Throwable cause) {
    var error = new MillstreamException("INTERNAL", "the client has stopped after " + cause);
    error.initCause(cause);
    return error;
  }

  static MillstreamException timedOut(String message, MillstreamException last) {
    String cause = last == null ? "" : "; the last failure was: " + last.getMessage();
    return new MillstreamException("TIMED_OUT", message + cause, true, false, 0);
  }

  static MillstreamException afterRestore(MillstreamException cause) {
    return cause.withMessage(Cluster.RESTORED + ": " + cause.getMessage());
  }

  /** The failure of one partition in an answer. */
  static MillstreamException ofResult(int number, String message, RetryAdvice advice) {
    ErrorReason known = ErrorReason.forNumber(number);
    String reason = known == null ? "REASON_" + number : known.name().replace("ERROR_REASON_", "");
    boolean retriable = retriable(reason, advice.name().replace("RETRY_ADVICE_", ""));
    return new MillstreamException(reason, message, retriable, INDETERMINATE.contains(reason), 0);
  }

  /** The end of a call. OK is a failure too: this client expects no stream to end by itself. */
  static MillstreamException ofCall(String address, Status status, Metadata trailers) {
    String message = Objects.requireNonNullElse(status.getDescription(), "the call ended");
    ErrorInfo info = details(status, trailers);
    if (info != null) {
      String reason = info.getReason();
      String rejected = info.getMetadataOrDefault("rejected_records", "");
      if (!rejected.isEmpty()) {
        return MillstreamException.ofRejectedRecords(reason, message, rejected);
      }
      String advice = info.getMetadataOrDefault("retry", "");
      String pause = info.getMetadataOrDefault("retry_after_ms", "");
      boolean indeterminate =
          info.getMetadataOrDefault("indeterminate", "").equals("true")
              || advice.isEmpty() && INDETERMINATE.contains(reason);
      long pauseMs = pause.matches("\\d{1,9}") ? Long.parseLong(pause) : 0;
      if (reason.equals("UNAUTHENTICATED")) {
        pauseMs = Math.max(pauseMs, Login.BACKOFF_MS);
      }
      var denial = reason.equals("PERMISSION_DENIED") ? info.getMetadataMap() : null;
      return new MillstreamException(
          reason, message, retriable(reason, advice), indeterminate, pauseMs, denial);
    }
    String reason =
        switch (status.getCode()) {
          case DEADLINE_EXCEEDED -> "TIMED_OUT";
          case INVALID_ARGUMENT -> "INVALID_REQUEST";
          case UNIMPLEMENTED -> "UNSUPPORTED";
          case PERMISSION_DENIED, UNAUTHENTICATED -> status.getCode().name();
          default -> "UNAVAILABLE";
        };
    // Only the innermost cause says what is wrong with a certificate.
    String cause = "";
    for (Throwable inner = status.getCause(); inner != null; inner = inner.getCause()) {
      cause = inner.getMessage() == null ? cause : " (" + inner.getMessage() + ")";
    }
    String text = address + ": " + message.replaceFirst("(?s)\n.*", "") + cause;
    boolean unanswered = INDETERMINATE.contains(reason);
    // Every broker has the methods that this client calls, so the node is not a broker.
    boolean retriable = unanswered || reason.equals("UNSUPPORTED");
    return new MillstreamException(reason, text, retriable, unanswered, 0);
  }

  private static boolean retriable(String reason, String advice) {
    return switch (advice) {
      case "NEVER" -> false;
      case "LATER", "AFTER_REFRESH" -> true;
      default -> RETRIABLE.contains(reason) || INDETERMINATE.contains(reason);
    };
  }

  private static ErrorInfo details(Status status, Metadata trailers) {
    try {
      for (Any detail : StatusProto.fromStatusAndTrailers(status, trailers).getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          ErrorInfo info = detail.unpack(ErrorInfo.class);
          if (info.getDomain().equals("millstream.dev")) {
            return info;
          }
        }
      }
      return null;
    } catch (InvalidProtocolBufferException | IllegalArgumentException damaged) {
      return null; // the status code still says enough
    }
  }
}
