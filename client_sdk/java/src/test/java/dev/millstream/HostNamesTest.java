package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.millstream.v1.PublishResponse;
import io.grpc.Status;
import java.io.IOException;
import java.net.InetAddress;
import java.net.NetworkInterface;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletionException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The POM makes the JVM resolve names with a file that these tests write. */
@Timeout(60)
class HostNamesTest {
  private static final ProducerRecord RECORD = ProducerRecord.to("orders");

  @AutoClose private final ScriptedBroker broker;

  HostNamesTest() throws IOException {
    broker = new ScriptedBroker();
  }

  private static void setHosts(String... lines) throws IOException {
    Files.write(Path.of(System.getProperty("jdk.net.hosts.file")), List.of(lines));
  }

  /** Returns a second node that has the port of the first one, at the IPv6 loopback address. */
  private ScriptedBroker atIpv6() throws IOException {
    assumeTrue(NetworkInterface.getByInetAddress(InetAddress.ofLiteral("::1")) != null);
    return new ScriptedBroker("::1", broker.port());
  }

  private Producer producer(String servers) {
    return Producer.builder().bootstrapServers(servers.replace("PORT", "" + broker.port())).build();
  }

  private static void acknowledge(ScriptedBroker node) throws InterruptedException {
    ScriptedBroker.answer(node.publishes.take().answers(), PublishResponse.getDefaultInstance());
  }

  private static void checkReaches(Producer producer, ScriptedBroker node)
      throws InterruptedException {
    var receipt = producer.send(RECORD);
    acknowledge(node);
    assertEquals("orders", receipt.join().topic());
  }

  @ParameterizedTest
  @ValueSource(strings = {"shop_broker_1:PORT", "several:PORT", "missing:PORT,shop_broker_1:PORT"})
  void connectsTo(String servers) throws Exception {
    setHosts("127.0.0.1 shop_broker_1", "127.0.0.2 several", "127.0.0.1 several");
    try (var producer = producer(servers)) {
      checkReaches(producer, broker);
    }
  }

  @Test
  void connectsToAnIpv6Address() throws Exception {
    try (var other = atIpv6();
        var producer = producer("[::1]:PORT")) {
      checkReaches(producer, other);
    }
  }

  @Test
  void namesAHostThatDoesNotResolve() throws IOException {
    setHosts();
    var builder = Producer.builder().bootstrapServers("missing:9092").set("max.block.ms", 3_000);
    try (var producer = builder.build()) {
      var error = assertThrows(CompletionException.class, producer.send(RECORD)::join);
      assertTrue(error.getMessage().contains("missing:9092: cannot resolve"), error.getMessage());
    }
  }

  @Test
  void followsANameToANewAddress() throws Exception {
    setHosts("127.0.0.1 moving");
    try (var other = atIpv6();
        var producer = producer("moving:PORT")) {
      checkReaches(producer, broker);
      setHosts("::1 moving");
      broker.close();
      checkReaches(producer, other);
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void leavesTheWrongNodeWhenItsDnsRecordIsCorrected(boolean isBroker) throws Exception {
    setHosts("127.0.0.1 outdated");
    try (var right = atIpv6();
        var producer = producer("outdated:PORT")) {
      producer.send(RECORD);
      var misled = broker.publishes.take();
      setHosts("::1 outdated");
      if (isBroker) {
        misled.refuse("NOT_LEADER", "AFTER_REFRESH");
      } else {
        misled.answers().onError(Status.UNIMPLEMENTED.asException());
      }
      acknowledge(right);
    }
  }
}
