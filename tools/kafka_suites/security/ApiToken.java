import java.util.Set;
import org.apache.kafka.common.security.oauthbearer.JwtRetriever;
import org.apache.kafka.common.security.oauthbearer.JwtValidator;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;

/** Lets the Java client send the API token in a system property. Its own classes accept only JWTs. */
public class ApiToken implements JwtRetriever, JwtValidator {
  @Override
  public String retrieve() {
    return System.getProperty("api.token");
  }

  @Override
  public OAuthBearerToken validate(String token) {
    long now = System.currentTimeMillis();
    return new BasicOAuthBearerToken(token, Set.of(), now + 3_600_000, "token", now);
  }
}
