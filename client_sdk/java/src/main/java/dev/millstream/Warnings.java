package dev.millstream;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;

/** The log of a client, which an outage must not flood. */
final class Warnings {
  private static final System.Logger LOG = System.getLogger("dev.millstream");
  private static final long QUIET_MS = 60_000;

  private final Map<String, Long> quietUntilMs = new HashMap<>();

  static void always(String message) {
    // Logging frameworks, including the JDK's, stop in shutdown hooks of their own.
    if (ExitHook.exiting() || !log(message)) {
      System.err.println("WARNING dev.millstream: " + message);
    }
  }

  /** Returns false if a handler of the application fails, which must not stop the client. */
  private static boolean log(String message) {
    try {
      LOG.log(Level.WARNING, message);
      return true;
    } catch (RuntimeException error) {
      return false;
    }
  }

  /** Logs each reason once a minute at most. */
  void rarely(String activity, MillstreamException error) {
    if (EventLoop.nowMs() >= quietUntilMs.getOrDefault(error.reason(), 0L)) {
      quietUntilMs.put(error.reason(), EventLoop.nowMs() + QUIET_MS);
      always("cannot " + activity + ": " + error.getMessage() + " (" + error.reason() + ")");
    }
  }
}
