package dev.millstream;

import java.time.Instant;

/**
 * A bearer token that a token callback returns.
 *
 * @param value an API token or a JWT
 * @param expiresAt when the token expires, or null if that is not known
 */
public record Token(String value, Instant expiresAt) {
  /** Creates a token whose expiry is not known. */
  public Token(String value) {
    this(value, null);
  }

  @Override
  public String toString() {
    return "Token[value=<redacted>, expiresAt=" + expiresAt + "]";
  }
}
