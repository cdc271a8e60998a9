import static java.util.stream.Collectors.groupingBy;

import dev.millstream.Consumer;
import dev.millstream.Record;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;

/** Prints a topic's numbers, a thread per partition. Arguments: bootstrap servers, topic, group. */
final class ProcessInThreads {
  public static void main(String[] arguments) {
    var builder =
        Consumer.builder()
            .bootstrapServers(arguments[0])
            .topics(arguments[1])
            .groupId(arguments[2]);
    try (var consumer = builder.set("enable.auto.commit", false).build();
        var threads = Executors.newVirtualThreadPerTaskExecutor()) {
      Map<Integer, CompletableFuture<Void>> tasks = new HashMap<>();
      while (true) {
        var polled = consumer.poll(Duration.ofSeconds(1));
        for (var records : polled.stream().collect(groupingBy(Record::partition)).values()) {
          int partition = records.getFirst().partition();
          if (tasks.containsKey(partition)) {
            tasks.get(partition).join(); // keeps the order, and throws if that task has failed
          }
          Runnable task =
              () -> {
                records.forEach(ProcessInThreads::process);
                consumer.commit(records);
              };
          tasks.put(partition, CompletableFuture.runAsync(task, threads));
        }
        tasks.values().forEach(task -> task.getNow(null)); // throws if a task has failed
      }
    }
  }

  private static void process(Record record) {
    System.out.println(Long.parseLong(record.valueText()));
  }
}
