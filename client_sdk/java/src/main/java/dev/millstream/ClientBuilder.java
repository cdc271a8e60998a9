package dev.millstream;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;

/**
 * Collects Kafka-style settings, which are validated when the client is built.
 *
 * @param <B> the builder of the client
 */
public abstract class ClientBuilder<B> {
  final Map<String, String> keys = new HashMap<>();
  Callable<Token> tokenCallback;

  ClientBuilder() {}

  abstract B self();

  /** Sets {@code bootstrap.servers}: a comma-separated list of broker addresses (host:port). */
  public B bootstrapServers(String addresses) {
    return set("bootstrap.servers", addresses);
  }

  /** Authenticates with a user name and password. */
  public B password(String username, String password) {
    set("username", username);
    return set("password", password);
  }

  /** Authenticates with an API token or a JWT. */
  public B token(String token) {
    return set("token", token);
  }

  /**
   * Authenticates with the tokens that a callback returns. The client renews a token after 80% of
   * its lifetime, and requests another one if a broker rejects it. The callback runs on its own
   * thread, which is interrupted after {@code request.timeout.ms}. If it throws, the client reports
   * only the class and location of the exception, because the message may quote a secret.
   */
  public B tokenCallback(Callable<Token> callback) {
    tokenCallback = Objects.requireNonNull(callback);
    return self();
  }

  /** Sets one setting to a string, number, boolean or list. */
  public B set(String key, Object value) {
    String text =
        value instanceof Collection<?> list
            ? list.stream().map(String::valueOf).collect(Collectors.joining(","))
            : Objects.requireNonNull(value, key).toString();
    keys.put(key, key.equals("password") ? text : text.strip());
    return self();
  }

  /** Copies all settings from a map, or from {@link Properties} including their defaults. */
  public B config(Map<?, ?> config) {
    if (config instanceof Properties properties) {
      properties.stringPropertyNames().forEach(key -> set(key, properties.getProperty(key)));
    }
    config.forEach((key, value) -> set(String.valueOf(key), value));
    return self();
  }
}
