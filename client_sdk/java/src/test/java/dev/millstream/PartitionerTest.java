package dev.millstream;

import static dev.millstream.v1.KeyPartitioner.KEY_PARTITIONER_CRC32;
import static dev.millstream.v1.KeyPartitioner.KEY_PARTITIONER_MURMUR2;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import dev.millstream.v1.PublishRecord;
import dev.millstream.v1.Topic;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class PartitionerTest {
  private static final PublishRecord KEYLESS =
      ProducerRecord.to("orders").value(new byte[1_024]).stamped();

  private static Partitioner partitioner(Map<String, String> keys, boolean hasPendingRecords) {
    return new Partitioner(new ProducerConfig(new ConfigKeys(keys, null)), _ -> hasPendingRecords);
  }

  private static Topic.Builder topic(int partitions) {
    var topic = ScriptedBroker.topic(ScriptedBroker.TOPIC_ID, partitions);
    topic.getPartitionsBuilderList().forEach(one -> one.setLeaderId(1));
    return topic;
  }

  private static List<Integer> choices(Partitioner partitioner, Topic.Builder topic, int count) {
    return Stream.generate(() -> partitioner.choose(topic.build(), KEYLESS)).limit(count).toList();
  }

  @Test
  void usesTheHashOfTheTopicUnlessTheProducerChoosesOne() throws IOException {
    var vectors = JsonParser.parseString(Files.readString(Path.of("../vectors.json")));
    var byTopic = partitioner(Map.of(), false);
    var byMurmur2 = partitioner(Map.of("partitioner", "murmur2_random"), false);
    var byCrc32 = partitioner(Map.of("partitioner", "consistent_random"), false);
    for (JsonElement element : vectors.getAsJsonObject().getAsJsonArray("keys")) {
      JsonObject vector = element.getAsJsonObject();
      byte[] key = Base64.getDecoder().decode(vector.get("key").getAsString());
      PublishRecord record = ProducerRecord.to("orders").key(key).stamped();
      var topic = topic(vector.get("partitions").getAsInt());
      Topic murmur2 = topic.setKeyPartitioner(KEY_PARTITIONER_MURMUR2).build();
      Topic crc32 = topic.setKeyPartitioner(KEY_PARTITIONER_CRC32).build();
      assertEquals(vector.get("murmur2_partition").getAsInt(), byTopic.choose(murmur2, record));
      assertEquals(vector.get("murmur2_partition").getAsInt(), byMurmur2.choose(crc32, record));
      if (vector.get("crc32_partition").isJsonNull()) {
        assertFalse(byTopic.hashes(crc32, record));
      } else {
        assertEquals(vector.get("crc32_partition").getAsInt(), byTopic.choose(crc32, record));
        assertEquals(vector.get("crc32_partition").getAsInt(), byCrc32.choose(murmur2, record));
      }
    }
  }

  @Test
  void rejectsAKeyIfItDoesNotKnowTheHash() {
    Topic topic = topic(1).setKeyPartitionerValue(99).build();
    var partitioner = partitioner(Map.of(), false);
    PublishRecord keyed = ProducerRecord.to("orders").key("7").stamped();
    var error = assertThrows(MillstreamException.class, () -> partitioner.choose(topic, keyed));
    assertEquals("UNSUPPORTED", error.reason());
    assertEquals(0, partitioner.choose(topic, KEYLESS));
  }

  @Test
  void movesOnAfterEachAcknowledgedRecordAndSkipsPartitionsWithoutALeader() {
    var topic = topic(4);
    topic.getPartitionsBuilder(2).clearLeaderId();
    assertEquals(Set.of(0, 1, 3), Set.copyOf(choices(partitioner(Map.of(), false), topic, 3)));
  }

  @Test
  void movesOnAfter16KibOfPendingRecords() {
    List<Integer> choices = choices(partitioner(Map.of(), true), topic(4), 64);
    assertEquals(1, Set.copyOf(choices.subList(0, 16)).size());
    assertEquals(4, Set.copyOf(choices).size());
  }
}
