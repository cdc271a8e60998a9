package dev.millstream.driver;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import dev.millstream.Header;
import dev.millstream.MillstreamException;
import dev.millstream.ProducerRecord;
import dev.millstream.Receipt;
import dev.millstream.Record;
import dev.millstream.TopicPartition;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;

/** The types of the SDK in the driver's protocol. Gson comes with grpc-java. */
final class Json {
  private Json() {}

  static Map<String, String> config(JsonObject command) {
    Map<String, String> keys = new HashMap<>();
    command
        .getAsJsonObject("config")
        .asMap()
        .forEach((key, value) -> keys.put(key, value.getAsString()));
    return keys;
  }

  static ProducerRecord producerRecord(JsonObject json) {
    var record =
        ProducerRecord.to(json.get("topic").getAsString())
            .key(decoded(json.get("key")))
            .value(decoded(json.get("value")));
    for (JsonElement header : json.getAsJsonArray("headers")) {
      JsonArray pair = header.getAsJsonArray();
      record.header(pair.get(0).getAsString(), decoded(pair.get(1)));
    }
    if (json.has("partition")) {
      record.partition(json.get("partition").getAsInt());
    }
    if (json.has("timestamp_ms")) {
      record.timestampMs(json.get("timestamp_ms").getAsLong());
    }
    return record;
  }

  static JsonObject of(Record record) {
    var headers = new JsonArray();
    for (Header header : record.headers()) {
      var pair = new JsonArray();
      pair.add(header.name());
      pair.add(encoded(header.value()));
      headers.add(pair);
    }
    var json = new JsonObject();
    json.addProperty("topic", record.topic());
    json.addProperty("partition", record.partition());
    json.addProperty("offset", record.offset());
    json.addProperty("timestamp_ms", record.timestampMs());
    json.addProperty("key", encoded(record.key()));
    json.addProperty("value", encoded(record.value()));
    json.add("headers", headers);
    return json;
  }

  static JsonArray of(TopicPartition name) {
    var pair = new JsonArray();
    pair.add(name.topic());
    pair.add(name.partition());
    return pair;
  }

  static JsonObject of(Receipt receipt) {
    var json = new JsonObject();
    json.addProperty("partition", receipt.partition());
    json.addProperty("offset", receipt.offset().isPresent() ? receipt.offset().getAsLong() : null);
    return json;
  }

  static JsonObject of(MillstreamException error) {
    var details = new JsonObject();
    details.addProperty("reason", error.reason());
    details.addProperty("message", error.getMessage());
    details.addProperty("retriable", error.retriable());
    error.principal().ifPresent(value -> details.addProperty("principal", value));
    error.operation().ifPresent(value -> details.addProperty("operation", value));
    error.resourceType().ifPresent(value -> details.addProperty("resourceType", value));
    error.resource().ifPresent(value -> details.addProperty("resource", value));
    var json = new JsonObject();
    json.add("error", details);
    return json;
  }

  private static byte[] decoded(JsonElement text) {
    return text.isJsonNull() ? null : Base64.getDecoder().decode(text.getAsString());
  }

  private static String encoded(byte[] data) {
    return data == null ? null : Base64.getEncoder().encodeToString(data);
  }
}
