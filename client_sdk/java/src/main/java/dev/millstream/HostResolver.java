package dev.millstream;

import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.ProxiedSocketAddress;
import io.grpc.Status;
import io.grpc.StatusOr;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.List;
import java.util.stream.Stream;

/**
 * Resolves a broker's host name with the JDK. gRPC's own resolver rejects names with underscores,
 * which Docker Compose uses, and keeps outdated addresses in a second cache.
 */
final class HostResolver extends NameResolver {
  static final String SCHEME = "millstream";

  private final String address;
  private final Args args;
  // These fields belong to the channel's synchronization context. The listener is null at the end.
  private Listener2 listener;
  private boolean resolving;

  /** Serves targets of the form {@code millstream:///host:port}. */
  static final class Provider extends NameResolverProvider {
    @Override
    public NameResolver newNameResolver(URI target, Args args) {
      return SCHEME.equals(target.getScheme())
          ? new HostResolver(target.getPath().substring(1), args)
          : null;
    }

    @Override
    public String getDefaultScheme() {
      return SCHEME;
    }

    @Override
    protected boolean isAvailable() {
      return true;
    }

    @Override
    protected int priority() {
      return 0; // never the default of the application's own channels
    }
  }

  private HostResolver(String address, Args args) {
    this.address = address;
    this.args = args;
  }

  @Override
  public String getServiceAuthority() {
    return address;
  }

  @Override
  public void start(Listener2 newListener) {
    listener = newListener;
    refresh();
  }

  @Override
  public void refresh() {
    if (!resolving) {
      resolving = true;
      args.getOffloadExecutor()
          .execute(
              () -> {
                var result = ResolutionResult.newBuilder().setAddressesOrError(resolve()).build();
                args.getSynchronizationContext().execute(() -> report(result));
              });
    }
  }

  @Override
  public void shutdown() {
    listener = null;
  }

  private void report(ResolutionResult result) {
    resolving = false;
    if (listener != null) {
      listener.onResult2(result);
    }
  }

  private StatusOr<List<EquivalentAddressGroup>> resolve() {
    int colon = address.lastIndexOf(':');
    String host = address.substring(0, colon);
    int port = Integer.parseInt(address.substring(colon + 1));
    try {
      ProxiedSocketAddress proxied =
          args.getProxyDetector().proxyFor(InetSocketAddress.createUnresolved(host, port));
      return StatusOr.fromValue(
          proxied != null
              ? List.of(new EquivalentAddressGroup(proxied))
              : Stream.of(InetAddress.getAllByName(host))
                  .map(one -> new EquivalentAddressGroup(new InetSocketAddress(one, port)))
                  .toList());
    } catch (IOException error) {
      return StatusOr.fromStatus(
          Status.UNAVAILABLE.withDescription("cannot resolve the host name: " + error));
    }
  }
}
