package dev.millstream;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.stream.Collectors;

/**
 * Collects Kafka's configuration keys. They are checked when the client is built.
 *
 * @param <B> the builder of the client
 */
public abstract class ClientBuilder<B> {
  final Map<String, String> keys = new HashMap<>();

  ClientBuilder() {}

  abstract B self();

  /** Sets {@code bootstrap.servers}: host:port of some brokers, with commas between them. */
  public B bootstrapServers(String addresses) {
    return set("bootstrap.servers", addresses);
  }

  /** Sets one key to a text, number, boolean or list. */
  public B set(String key, Object value) {
    String text =
        value instanceof Collection<?> list
            ? list.stream().map(String::valueOf).collect(Collectors.joining(","))
            : Objects.requireNonNull(value, key).toString();
    keys.put(key, text.strip());
    return self();
  }

  /** Sets all keys of a map, or of {@link Properties} with their defaults. */
  public B config(Map<?, ?> config) {
    if (config instanceof Properties properties) {
      properties.stringPropertyNames().forEach(key -> set(key, properties.getProperty(key)));
    }
    config.forEach((key, value) -> set(String.valueOf(key), value));
    return self();
  }
}
