package dev.millstream;

import io.grpc.ConnectivityState;
import io.grpc.LoadBalancerProvider;
import io.grpc.LoadBalancerRegistry;
import io.grpc.ManagedChannel;
import io.grpc.NameResolverRegistry;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** The connections to one address: as many as its streams need. */
final class Connections {
  // A broker allows 1,000 calls per connection, and the short calls need some of them.
  static final int STREAMS_MAX = 500;
  private static final int MESSAGE_BYTES_MAX = 16 << 20;
  // Fixed, because gRPC would let the unread bytes of each stream grow to 8 MiB.
  private static final int STREAM_WINDOW_BYTES = 1 << 20;
  private static final long RECONNECT_INTERVAL_MS = 5_000;
  private static final String PICK_FIRST = "io.grpc.internal.PickFirstLoadBalancerProvider";

  private final String address;
  private final ClientConfig config;
  private final List<Connection> all = new ArrayList<>();
  private long reconnectAtMs;

  /** A channel, and the streams that were opened on it. */
  record Connection(ManagedChannel channel, List<Call<?, ?>> streams) {}

  static {
    NameResolverRegistry.getDefaultRegistry().register(new HostResolver.Provider());
    registerPickFirst();
  }

  Connections(String address, ClientConfig config) {
    this.address = address;
    this.config = config;
  }

  /** Returns a connection that has capacity for a short call, or for another stream. */
  Connection choose(boolean forStream) {
    for (Connection one : all) {
      if (forStream) {
        one.streams.removeIf(stream -> !Call.underWay(stream));
      }
      if (!forStream || one.streams.size() < STREAMS_MAX) {
        if (one.channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
          one.channel.resetConnectBackoff(); // gRPC's own pauses grow to two minutes
        }
        return one;
      }
    }
    all.add(new Connection(connect(), new ArrayList<>()));
    return all.getLast();
  }

  /**
   * Lets later calls resolve the name and connect again, because an outdated DNS record may have
   * led to the wrong node. Calls in progress continue.
   */
  void reconnect() {
    if (EventLoop.nowMs() < reconnectAtMs) {
      return;
    }
    for (Connection one : all) {
      if (one.channel.getState(false) == ConnectivityState.READY) {
        one.channel.enterIdle();
        reconnectAtMs = EventLoop.nowMs() + RECONNECT_INTERVAL_MS;
      }
    }
  }

  void close() {
    all.forEach(one -> one.channel.shutdownNow());
  }

  private ManagedChannel connect() {
    String path = address.replace("%", "%25").replace("[", "%5B").replace("]", "%5D");
    var builder =
        NettyChannelBuilder.forTarget(HostResolver.SCHEME + ":///" + path, config.credentials);
    if (config.login.needsLoopback()) {
      builder.proxyDetector(target -> null); // a proxy would receive the credentials in plaintext
    }
    return builder
        .userAgent(config.clientId)
        .disableRetry()
        .maxInboundMessageSize(MESSAGE_BYTES_MAX)
        .flowControlWindow(STREAM_WINDOW_BYTES)
        .keepAliveTime(config.keepaliveTimeMs, TimeUnit.MILLISECONDS)
        .keepAliveTimeout(config.keepaliveTimeoutMs, TimeUnit.MILLISECONDS)
        .build();
  }

  /**
   * Two of gRPC's jars list load balancers in files of the same name, and a jar with all
   * dependencies keeps only one of these files by default. The class is not public API.
   */
  private static void registerPickFirst() {
    LoadBalancerRegistry registry = LoadBalancerRegistry.getDefaultRegistry();
    try {
      if (registry.getProvider("pick_first") == null) {
        registry.register(
            (LoadBalancerProvider) Class.forName(PICK_FIRST).getConstructor().newInstance());
      }
    } catch (ReflectiveOperationException error) {
      throw new IllegalStateException(
          "gRPC has no load balancer: merge the files in META-INF/services of all jars", error);
    }
  }
}
