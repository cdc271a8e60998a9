package dev.millstream;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.grpc.CallCredentials;
import io.grpc.Metadata;
import io.grpc.Status;
import java.io.IOException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class LoginTest {
  private static final MillstreamException REJECTION =
      new MillstreamException("UNAUTHENTICATED", "expired");

  /** Returns the error that a call reports if a broker rejects its credentials. */
  private static MillstreamException rejected(Login login, String address) {
    Login.Attempt attempt = login.attempt(address);
    var done = new CompletableFuture<Void>();
    attempt.applyRequestMetadata(
        null,
        null,
        new CallCredentials.MetadataApplier() {
          @Override
          public void apply(Metadata headers) {
            done.complete(null);
          }

          @Override
          public void fail(Status status) {
            done.complete(null);
          }
        });
    done.join();
    return attempt.failed(REJECTION);
  }

  @Test
  void replacesARejectedTokenOnce() {
    var calls = new AtomicInteger();
    var keys = new ConfigKeys(Map.of(), () -> new Token("t" + calls.incrementAndGet()));
    var login = new Login(keys, false, 30_000);
    assertTrue(rejected(login, "localhost:1").retriable());
    assertFalse(rejected(login, "localhost:1").retriable());
    assertEquals(2, calls.get());
  }

  @Test
  void sendsCredentialsOnlyOverTlsOrToLoopback() {
    var login = new Login(new ConfigKeys(Map.of("token", "t"), null), false, 1);
    assertEquals(REJECTION, rejected(login, "[::1]:1"));
    assertEquals("INVALID_CONFIG", rejected(login, "127.0.0.1.invalid:1").reason());
    assertEquals(REJECTION, rejected(login, "127.0.10.255:1"));
    assertEquals("INVALID_CONFIG", rejected(login, "127.0.0.256:1").reason());
    login = new Login(new ConfigKeys(Map.of("token", "t"), null), true, 1);
    assertEquals(REJECTION, rejected(login, "broker.invalid:1"));
  }

  /** CVE-2019-12399: Kafka Connect revealed secrets in its responses. */
  @Test
  void doesNotRevealSecrets() {
    var builder = Producer.builder().token("secret with spaces");
    var error = assertThrows(MillstreamException.class, builder::build);
    assertFalse((error + " " + builder + new Token("secret")).contains("secret"));
  }

  /** CVE-2019-12399: Kafka Connect revealed secrets in its responses. */
  @Test
  void doesNotQuoteMisplacedSecrets() {
    var tls = Map.of("security.protocol", "SSL", "ssl.ca.location", "-----BEGIN secret");
    for (var builder :
        List.of(
            Producer.builder().bootstrapServers("user:secret@localhost:1"),
            Producer.builder().config(tls),
            Producer.builder().token("secret".repeat(3_000)))) {
      var error = assertThrows(MillstreamException.class, builder::build);
      assertFalse(error.toString().contains("secret"));
    }
  }

  /** CVE-2019-12399: Kafka Connect revealed secrets in its responses. */
  @Test
  void reportsAFaultyCallbackWithoutItsSecrets() {
    Map<String, Callable<Token>> faults =
        Map.of(
            "threw java.io.IOException at",
            () -> {
              throw new IOException("secret");
            },
            "threw java.lang.AssertionError at",
            () -> {
              throw new AssertionError("secret");
            },
            "must return",
            () -> new Token("secret\n"));
    faults.forEach(
        (text, callback) -> {
          var login = new Login(new ConfigKeys(Map.of(), callback), false, 30_000);
          MillstreamException error = rejected(login, "localhost:1");
          assertTrue(error.isDenial() && error.getMessage().contains(text), error::toString);
          assertFalse(error.toString().contains("secret"));
        });
  }

  @Test
  void interruptsABlockedCallbackAndLimitsItsThreads() throws InterruptedException {
    var interrupts = new Semaphore(0);
    var release = new CompletableFuture<Token>();
    Callable<Token> stubborn =
        () -> {
          try {
            return release.get();
          } catch (InterruptedException ignored) {
            interrupts.release();
            return release.join();
          }
        };
    var source = new TokenSource(stubborn, 1);
    for (int call = 0; call < TokenSource.THREADS_MAX; call++) {
      assertTrue(source.obtain().join().problem().contains("did not return"));
      interrupts.acquire();
    }
    assertTrue(source.obtain().join().problem().contains("still blocked"));
    release.complete(null);
  }

  @Test
  void renewsTheTokenOfAnIdleClient() throws IOException, InterruptedException {
    var calls = new Semaphore(0);
    Callable<Token> callback =
        () -> {
          calls.release();
          return new Token("t", Instant.now().plusSeconds(3));
        };
    try (var broker = new ScriptedBroker()) {
      var builder = Consumer.builder().bootstrapServers(broker.address()).topics("orders");
      try (var consumer = builder.tokenCallback(callback).build()) {
        calls.acquire(2);
        assertEquals(List.of(), consumer.poll(Duration.ZERO));
      }
    }
  }

  @Test
  void doesNotSendPlaintextCredentialsThroughAProxy() throws IOException, InterruptedException {
    var asked = new AtomicInteger();
    ProxySelector before = ProxySelector.getDefault();
    ProxySelector.setDefault(
        new ProxySelector() {
          @Override
          public List<Proxy> select(URI uri) {
            asked.incrementAndGet();
            return List.of(Proxy.NO_PROXY);
          }

          @Override
          public void connectFailed(URI uri, SocketAddress address, IOException error) {}
        });
    try (var broker = new ScriptedBroker()) {
      var builder = Consumer.builder().bootstrapServers(broker.address()).topics("orders");
      try (var consumer = builder.token("t").build()) {
        broker.subscriptions.take();
        assertEquals(List.of(), consumer.poll(Duration.ZERO));
        assertEquals(0, asked.get());
      }
    } finally {
      ProxySelector.setDefault(before);
    }
  }
}
