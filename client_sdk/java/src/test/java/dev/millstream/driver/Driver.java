package dev.millstream.driver;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import dev.millstream.ClientBuilder;
import dev.millstream.Consumer;
import dev.millstream.MillstreamException;
import dev.millstream.Producer;
import dev.millstream.Token;
import dev.millstream.TopicPartition;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.logging.Logger;

/** Lets the scenarios of all SDKs use this one. The protocol is in tests/sdks/driver.py. */
public final class Driver {
  // The JDK keeps only weak references to its loggers.
  private final Logger logger = Logger.getLogger("dev.millstream");
  private final Queue<String> warnings = new ConcurrentLinkedQueue<>();
  private final List<CompletableFuture<JsonObject>> results = new ArrayList<>();
  private Producer producer;
  private Consumer consumer;
  // The thread of the last begin_read, and its response.
  private Thread reader;
  private CompletableFuture<JsonObject> readResult;

  private Driver() {
    logger.setFilter(line -> warnings.add(line.getMessage()));
  }

  /** Answers each line of stdin with one on stdout. */
  public static void main(String[] arguments) throws IOException {
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    var out = new PrintStream(System.out, true, UTF_8);
    var driver = new Driver();
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      try {
        out.println(driver.run(JsonParser.parseString(line).getAsJsonObject()));
      } catch (MillstreamException error) {
        out.println(Json.of(error));
      }
    }
  }

  private JsonObject run(JsonObject command) {
    var answer = new JsonObject();
    switch (command.get("op").getAsString()) {
      case "producer" -> producer = configure(Producer.builder(), command).build();
      case "send" -> send(command);
      case "flush" -> answer.add("results", flush());
      case "consumer" -> {
        List<String> topics = new ArrayList<>();
        command.getAsJsonArray("topics").forEach(one -> topics.add(one.getAsString()));
        var builder = configure(Consumer.builder(), command).topics(topics);
        if (command.get("commit_on_revoke").getAsBoolean()) {
          builder.rebalanceListener((self, partitions) -> self.commit());
        }
        consumer = builder.build();
      }
      case "poll" -> answer = poll(Duration.ofMillis(command.get("timeout_ms").getAsLong()));
      case "begin_read" ->
          readResult =
              CompletableFuture.supplyAsync(
                  () -> read(command.get("count").getAsInt()), this::startReader);
      case "end_read" -> {
        if (command.get("cancel").getAsBoolean()) {
          reader.interrupt();
        }
        answer = readResult.join();
      }
      case "seek" ->
          consumer.seek(
              new TopicPartition(
                  command.get("topic").getAsString(), command.get("partition").getAsInt()),
              command.get("offset").getAsLong());
      case "commit" -> consumer.commit();
      case "cancelled_poll" -> pollInterrupted();
      case "log" -> {
        var lines = new JsonArray();
        while (!warnings.isEmpty()) {
          lines.add(warnings.remove());
        }
        answer.add("lines", lines);
      }
      case "close" -> close();
      default -> throw new IllegalArgumentException("unknown command: " + command);
    }
    return answer;
  }

  private static <B extends ClientBuilder<B>> B configure(B builder, JsonObject command) {
    var config = new HashMap<Object, Object>(Json.config(command));
    if (config.remove("token.file") instanceof String path) {
      builder.tokenCallback(() -> new Token(Files.readString(Path.of(path))));
    }
    return builder.config(config);
  }

  private JsonObject poll(Duration timeout) {
    var records = new JsonArray();
    var assignment = new JsonArray();
    consumer.poll(timeout).forEach(one -> records.add(Json.of(one)));
    consumer.assignment().forEach(one -> assignment.add(Json.of(one)));
    var answer = new JsonObject();
    answer.add("records", records);
    answer.add("assignment", assignment);
    return answer;
  }

  private void pollInterrupted() {
    Thread.currentThread().interrupt();
    try {
      consumer.poll(Duration.ZERO);
    } catch (MillstreamException error) {
      if (!error.reason().equals("INTERRUPTED")) {
        throw error;
      }
    } finally {
      Thread.interrupted();
    }
  }

  private void startReader(Runnable work) {
    reader = new Thread(work);
    reader.setDaemon(true);
    reader.start();
  }

  private JsonObject read(int count) {
    var polls = new JsonArray();
    try {
      for (int left = count; left > 0; ) {
        JsonObject polled = poll(Duration.ofDays(1));
        polls.add(polled);
        left -= polled.getAsJsonArray("records").size();
      }
    } catch (MillstreamException error) {
      if (!error.reason().equals("INTERRUPTED")) {
        return Json.of(error);
      }
    }
    var answer = new JsonObject();
    answer.add("polls", polls);
    return answer;
  }

  private void send(JsonObject command) {
    boolean unchecked = command.has("unchecked") && command.get("unchecked").getAsBoolean();
    for (JsonElement record : command.getAsJsonArray("records")) {
      var future = producer.send(Json.producerRecord(record.getAsJsonObject()));
      if (!unchecked) {
        results.add(
            future.handle(
                (receipt, error) ->
                    error == null ? Json.of(receipt) : Json.of((MillstreamException) error)));
      }
    }
  }

  private JsonArray flush() {
    try {
      producer.flush();
      var all = new JsonArray();
      results.forEach(result -> all.add(result.resultNow()));
      return all;
    } finally {
      results.clear();
    }
  }

  private void close() {
    results.clear();
    try (var _ = consumer;
        var _ = producer) {
      consumer = null;
      producer = null;
    }
  }
}
