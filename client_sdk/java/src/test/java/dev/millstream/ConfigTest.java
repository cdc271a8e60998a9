package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.junit.jupiter.api.Test;

class ConfigTest {
  private static String complaint(Map<?, ?> config) {
    return assertThrows(MillstreamException.class, Producer.builder().config(config)::build)
        .getMessage();
  }

  @Test
  void namesAnUnknownKeyEvenAmongTheDefaultsOfProperties() {
    var defaults = new Properties();
    defaults.setProperty("lingr.ms", "5");
    assertEquals(
        "the Java producer does not know or support lingr.ms", complaint(new Properties(defaults)));
  }

  @Test
  void saysWhichValuesAreAllowed() {
    assertEquals("acks must be all or -1 in the Java SDK, not '0'", complaint(Map.of("acks", 0)));
    assertEquals(
        "linger.ms must be an integer from 0 to 2147483647, not 'soon'",
        complaint(Map.of("linger.ms", "soon")));
    assertEquals(
        "bootstrap.servers must list host:port, not 'localhost'",
        complaint(Map.of("bootstrap.servers", List.of("[::1]:1", "localhost"))));
  }

  @Test
  void doesNotIgnoreCertificates() {
    assertEquals(
        "the ssl.* settings need security.protocol=SSL",
        complaint(Map.of("ssl.ca.location", "ca.pem")));
    assertTrue(
        complaint(Map.of("security.protocol", "SSL", "ssl.ca.location", "LICENSE"))
            .contains("PEM"));
  }
}
