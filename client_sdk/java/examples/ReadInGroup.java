import dev.millstream.Consumer;
import dev.millstream.MillstreamException;
import dev.millstream.Record;
import java.time.Duration;

/** Prints its share of a topic until Ctrl-C. Arguments: bootstrap servers, topic, group. */
final class ReadInGroup {
  public static void main(String[] arguments) {
    var builder =
        Consumer.builder()
            .bootstrapServers(arguments[0])
            .topics(arguments[1])
            .groupId(arguments[2])
            .rebalanceListener(
                (member, partitions) -> System.err.println("giving up " + partitions));
    try (var consumer = builder.build()) {
      Runtime.getRuntime().addShutdownHook(new Thread(consumer::close));
      while (true) {
        for (Record record : consumer.poll(Duration.ofSeconds(1))) {
          System.out.println(record.valueText());
        }
      }
    } catch (MillstreamException error) {
      if (!error.reason().equals("CLOSED")) {
        throw error;
      }
    }
  }
}
