package dev.millstream;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.CallCredentials;
import io.grpc.Metadata;
import io.grpc.Status;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;

/**
 * Adds a client's credentials to its calls, and refreshes its token. It has its own lock, because
 * gRPC's threads call it.
 */
final class Login {
  // The pause after rejected credentials or a failed token callback.
  static final long BACKOFF_MS = 1_000;
  static final String TOKEN_RULE =
      "a token of at most 15 KiB of printable ASCII characters without spaces";
  // A node accepts 16 KiB of headers, and the other headers need space too.
  private static final int TOKEN_BYTES_MAX = 15 << 10;
  // A host such as 127.0.0.256 is a name, which DNS could resolve to any address.
  private static final String OCTET = "(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)";
  private static final Pattern LOOPBACK =
      Pattern.compile("(?i)(localhost|127(\\." + OCTET + "){3}|\\[::1]):\\d+");
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  // Null if the credentials never change.
  private final TokenSource source;
  private final boolean anyAddress;
  private final Warnings warnings = new Warnings();
  private Grant current;
  private long refreshAtMs;
  private boolean refreshing;
  private CompletableFuture<Grant> refresh;

  /** One value of the authorization header. */
  private static final class Grant {
    final String header;
    long expiresAtMs = EventLoop.NEVER;
    // True if it replaces a rejected token and no broker has accepted it yet.
    volatile boolean unproven;
    boolean rejected;

    Grant(String header) {
      this.header = header;
    }
  }

  Login(ConfigKeys keys, boolean tls, int timeoutMs) {
    source = keys.tokenCallback == null ? null : new TokenSource(keys.tokenCallback, timeoutMs);
    anyAddress = keys.choice("plaintext.credentials.allow", "false", "true").equals("true") || tls;
    String user = keys.text("username", "");
    String password = keys.text("password", "");
    String token = keys.text("token", "");
    if (user.isEmpty() != password.isEmpty() || user.contains(":")) {
      throw ConfigKeys.invalid("set both password and username, which must not contain a colon");
    }
    if ((user.isEmpty() ? 0 : 1) + (token.isEmpty() ? 0 : 1) + (source == null ? 0 : 1) > 1) {
      throw ConfigKeys.invalid("set only one of password, token and tokenCallback");
    }
    if (!user.isEmpty()) {
      byte[] pair = (user + ":" + password).getBytes(UTF_8);
      current = new Grant("Basic " + Base64.getEncoder().encodeToString(pair));
    } else if (isToken(token)) {
      current = new Grant("Bearer " + token);
    } else if (!token.isEmpty()) {
      throw ConfigKeys.invalid("token must be " + TOKEN_RULE);
    }
  }

  static boolean isToken(String text) {
    return text != null && text.length() <= TOKEN_BYTES_MAX && text.matches("[!-~]+");
  }

  /** Returns whether the client has credentials that it sends only to loopback addresses. */
  boolean needsLoopback() {
    return !anyAddress && hasCredentials();
  }

  /** Returns the credentials for one call, or null if the client has none. */
  Attempt attempt(String address) {
    return hasCredentials() ? new Attempt(address) : null;
  }

  /**
   * Renews a valid token in time even if the client makes no call, as when it has only open
   * streams. Returns when to call this method again.
   */
  synchronized long renew() {
    if (source == null || !valid()) {
      return EventLoop.NEVER;
    }
    refreshIfDue();
    return refreshing ? EventLoop.nowMs() + BACKOFF_MS : refreshAtMs;
  }

  private synchronized boolean hasCredentials() {
    return source != null || current != null;
  }

  /** The result waits for the callback only if there is no valid token. */
  private synchronized CompletableFuture<Grant> grant() {
    refreshIfDue();
    return valid() ? CompletableFuture.completedFuture(current) : refresh;
  }

  private boolean valid() {
    return current != null && !current.rejected && EventLoop.nowMs() < current.expiresAtMs;
  }

  private void refreshIfDue() {
    if (source != null && !refreshing && EventLoop.nowMs() >= refreshAtMs) {
      CompletableFuture<TokenSource.Result> result = source.obtain();
      refreshing = true;
      refresh = result.thenApply(this::store);
    }
  }

  private synchronized Grant store(TokenSource.Result result) {
    long nowMs = EventLoop.nowMs();
    refreshing = false;
    Token token = result.token();
    if (token == null) {
      // The attempts become more frequent as the expiry approaches.
      refreshAtMs = nowMs + Math.max(valid() ? (current.expiresAtMs - nowMs) / 10 : 0, BACKOFF_MS);
      var failure = refusal("UNAUTHENTICATED", "the token callback failed: " + result.problem());
      warnings.rarely("get a token", failure);
      throw failure;
    }
    Grant next = new Grant("Bearer " + token.value());
    next.unproven = current != null && current.rejected;
    refreshAtMs = EventLoop.NEVER;
    if (token.expiresAt() != null) {
      Duration lifetime = Duration.between(Instant.now(), token.expiresAt());
      long lifetimeMs = Math.min(TimeUnit.MILLISECONDS.convert(lifetime), EventLoop.NEVER / 2);
      next.expiresAtMs = nowMs + lifetimeMs;
      refreshAtMs = nowMs + Math.max(lifetimeMs / 5 * 4, BACKOFF_MS);
    }
    current = next;
    return next;
  }

  private synchronized void reject(Grant grant) {
    if (grant == current && !grant.rejected) {
      refreshAtMs = EventLoop.nowMs() + (grant.unproven ? BACKOFF_MS : 0);
    }
    grant.rejected = true;
  }

  private static MillstreamException refusal(String reason, String message) {
    return new MillstreamException(reason, message, false, false, BACKOFF_MS);
  }

  /** The credentials of one call. */
  final class Attempt extends CallCredentials {
    private final String address;
    private volatile Grant sent;
    private volatile MillstreamException withheld;

    private Attempt(String address) {
      this.address = address;
    }

    @Override
    public void applyRequestMetadata(RequestInfo info, Executor executor, MetadataApplier applier) {
      if (!anyAddress && !LOOPBACK.matcher(address).matches()) {
        String message =
            "credentials are not sent to %s without TLS: set security.protocol=SSL or %s=true"
                .formatted(address, "plaintext.credentials.allow");
        withhold(applier, refusal("INVALID_CONFIG", message));
        return;
      }
      grant()
          .whenComplete(
              (grant, error) -> {
                if (error != null) {
                  withhold(applier, refusal("UNAUTHENTICATED", error.getCause().getMessage()));
                  return;
                }
                sent = grant;
                var headers = new Metadata();
                headers.put(AUTHORIZATION, grant.header);
                applier.apply(headers);
              });
    }

    void accepted() {
      sent.unproven = false;
    }

    /** Returns the error to report. A rejection becomes retriable if a new token may help. */
    MillstreamException failed(MillstreamException error) {
      if (withheld != null) {
        return withheld;
      }
      if (source == null || sent == null || !error.is("UNAUTHENTICATED")) {
        return error;
      }
      reject(sent);
      return sent.unproven
          ? error
          : new MillstreamException(error.reason(), error.getMessage(), true, false, 0);
    }

    private void withhold(MetadataApplier applier, MillstreamException error) {
      withheld = error;
      applier.fail(Status.UNAUTHENTICATED);
    }
  }
}
