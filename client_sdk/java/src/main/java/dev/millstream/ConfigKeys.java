package dev.millstream;

import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.concurrent.Callable;

/** Parses configuration keys. A key that nobody asked for is unknown. */
final class ConfigKeys {
  final Callable<Token> tokenCallback;
  private final Map<String, String> unread;

  ConfigKeys(Map<String, String> keys, Callable<Token> tokenCallback) {
    this.tokenCallback = tokenCallback;
    unread = new TreeMap<>(keys);
  }

  static MillstreamException invalid(String sentence) {
    return new MillstreamException("INVALID_CONFIG", sentence);
  }

  boolean has(String key) {
    return unread.containsKey(key);
  }

  String text(String key, String otherwise) {
    return Objects.requireNonNullElse(unread.remove(key), otherwise);
  }

  /** The first choice is the default. */
  String choice(String key, String... choices) {
    String text = text(key, choices[0]);
    for (String choice : choices) {
      if (choice.equalsIgnoreCase(text)) {
        return choice;
      }
    }
    throw invalid(
        "%s must be %s in the Java SDK, not '%s'"
            .formatted(key, String.join(" or ", choices), text));
  }

  int number(String key, int otherwise, int min) {
    return number(key, otherwise, min, Integer.MAX_VALUE);
  }

  int number(String key, int otherwise, int min, int max) {
    String text = text(key, Integer.toString(otherwise));
    long number = text.matches("\\d{1,18}") ? Long.parseLong(text) : -1;
    if (number < min || number > max) {
      throw invalid(
          "%s must be an integer from %s to %s, not '%s'".formatted(key, min, max, text));
    }
    return (int) number;
  }

  void refuseUnread(String client) {
    if (!unread.isEmpty()) {
      throw invalid(
          "the Java " + client + " does not know or support " + String.join(", ", unread.keySet()));
    }
  }
}
