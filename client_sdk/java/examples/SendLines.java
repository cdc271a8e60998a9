import static java.nio.charset.StandardCharsets.UTF_8;

import dev.millstream.Producer;
import dev.millstream.ProducerRecord;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;

/** Sends each line of stdin as a record. Arguments: bootstrap servers, topic. */
final class SendLines {
  public static void main(String[] arguments) throws IOException {
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    // Closing waits for all records, and throws if one has failed.
    try (var producer = Producer.builder().bootstrapServers(arguments[0]).build()) {
      for (String line = in.readLine(); line != null; line = in.readLine()) {
        var record = ProducerRecord.to(arguments[1]).value(line);
        producer.send(record).thenAccept(System.out::println);
      }
    }
  }
}
