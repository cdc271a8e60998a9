package dev.millstream;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.stream.Collectors;

/**
 * Collects Kafka-style settings, which are validated when the client is built.
 *
 * @param <B> the builder of the client
 */
public abstract class ClientBuilder<B> {
  final Map<String, String> keys = new HashMap<>();

  ClientBuilder() {}

  abstract B self();

  /** Sets {@code bootstrap.servers}: a comma-separated list of broker addresses (host:port). */
  public B bootstrapServers(String addresses) {
    return set("bootstrap.servers", addresses);
  }

  /** Sets one setting to a string, number, boolean or list. */
  public B set(String key, Object value) {
    String text =
        value instanceof Collection<?> list
            ? list.stream().map(String::valueOf).collect(Collectors.joining(","))
            : Objects.requireNonNull(value, key).toString();
    keys.put(key, text.strip());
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
