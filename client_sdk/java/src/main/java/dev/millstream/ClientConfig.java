package dev.millstream;

import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** The keys of all clients. */
class ClientConfig {
  final List<String> bootstrapServers;
  final String clientId;
  final int requestTimeoutMs;
  final int backoffMs;
  final int backoffMaxMs;
  final int keepaliveTimeMs;
  final int keepaliveTimeoutMs;
  final ChannelCredentials credentials;
  final Login login;

  ClientConfig(ConfigKeys keys) {
    String servers = keys.text("bootstrap.servers", "127.0.0.1:9092");
    if (servers.contains("@")) {
      throw ConfigKeys.invalid("bootstrap.servers must list host:port, without credentials");
    }
    bootstrapServers = List.of(servers.split("\\s*,\\s*", -1));
    for (String address : bootstrapServers) {
      if (!address.matches("([\\w.-]+|\\[[\\p{XDigit}:.]+]):\\d{1,5}")
          || Integer.parseInt(address.substring(address.lastIndexOf(':') + 1)) > 65_535) {
        throw ConfigKeys.invalid("bootstrap.servers must list host:port, not '" + address + "'");
      }
    }
    clientId = keys.text("client.id", "millstream-java");
    requestTimeoutMs = keys.number("request.timeout.ms", 30_000, 1);
    backoffMs = keys.number("retry.backoff.ms", 100, 0);
    backoffMaxMs = keys.number("retry.backoff.max.ms", Math.max(250, backoffMs), 0);
    // grpc-java does not ping more often than every 10 s.
    keepaliveTimeMs = keys.number("keepalive.time.ms", 10_000, 10_000);
    keepaliveTimeoutMs = keys.number("keepalive.timeout.ms", 30_000, 100);
    credentials = credentials(keys);
    login = new Login(keys, credentials instanceof TlsChannelCredentials, requestTimeoutMs);
  }

  private static ChannelCredentials credentials(ConfigKeys keys) {
    String authorities = keys.text("ssl.ca.location", "");
    String certificate = keys.text("ssl.certificate.location", "");
    String key = keys.text("ssl.key.location", "");
    if (keys.choice("security.protocol", "PLAINTEXT", "SSL").equals("PLAINTEXT")) {
      if (!(authorities + certificate + key).isEmpty()) {
        throw ConfigKeys.invalid("the ssl.* settings need security.protocol=SSL");
      }
      return InsecureChannelCredentials.create();
    }
    // The other errors quote the file names, which must not reveal a key.
    if ((authorities + certificate + key).contains("-----BEGIN")) {
      throw ConfigKeys.invalid("the ssl.* settings need the names of files, not their contents");
    }
    if (certificate.isEmpty() != key.isEmpty()) {
      throw ConfigKeys.invalid("set both ssl.certificate.location and ssl.key.location");
    }
    try {
      var tls = TlsChannelCredentials.newBuilder();
      if (!authorities.isEmpty()) {
        tls.trustManager(new File(authorities));
      }
      if (!key.isEmpty()) {
        tls.keyManager(new File(certificate), new File(key));
        rejectEncrypted(key);
      }
      ChannelCredentials credentials = tls.build();
      // Only a channel builder parses the files. It connects to nothing.
      NettyChannelBuilder.forTarget("localhost", credentials);
      return credentials;
    } catch (IOException | IllegalArgumentException error) {
      throw ConfigKeys.invalid(
          "the ssl files must be readable PEM, the key in PKCS #8: " + error.getMessage());
    }
  }

  /** Looks for the markers of PKCS #8 and of OpenSSL's traditional format. */
  private static void rejectEncrypted(String key) throws IOException {
    String pem = Files.readString(Path.of(key), StandardCharsets.ISO_8859_1);
    if (pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED")) {
      throw ConfigKeys.invalid(
          "ssl.key.location "
              + key
              + " is encrypted, and keys with a passphrase are not supported:"
              + " decrypt it with `openssl pkey -in KEY -out NEW_KEY`");
    }
  }
}
