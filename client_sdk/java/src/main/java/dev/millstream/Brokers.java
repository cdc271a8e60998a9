package dev.millstream;

import com.google.protobuf.MessageLite;
import io.grpc.CallOptions;
import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/** The connections of a client, and its choice of a broker for calls that any of them serves. */
final class Brokers {
  private static final int MESSAGE_BYTES_MAX = 16 << 20;
  // Fixed, because gRPC would let the unread bytes of each stream grow to 8 MiB.
  private static final int STREAM_WINDOW_BYTES = 1 << 20;
  // Beyond request.timeout.ms, a request gets the time to upload it at 8 kB/s.
  private static final int UPLOAD_BYTES_PER_MS_MIN = 8;

  final EventLoop loop;
  final ClientConfig config;
  final Warnings warnings = new Warnings();
  private final Map<String, ManagedChannel> channels = new HashMap<>();
  private final Map<String, Long> timedOutAtMs = new HashMap<>();
  private List<String> addresses;
  private String chosen;
  private boolean bootstrapAside;

  Brokers(EventLoop loop, ClientConfig config) {
    this.loop = loop;
    this.config = config;
    learn(List.of());
    chosen = addresses.get(0);
  }

  String any() {
    return chosen;
  }

  int count() {
    return addresses.size();
  }

  boolean timedOutSince(String address, long sinceMs) {
    return timedOutAtMs.getOrDefault(address, 0L) > sinceMs;
  }

  void learn(Collection<String> advertised) {
    Set<String> all = new LinkedHashSet<>();
    if (!bootstrapAside || advertised.isEmpty()) {
      all.addAll(config.bootstrapServers);
    }
    all.addAll(advertised);
    addresses = List.copyOf(all);
  }

  /**
   * Ends the calls to all other addresses. A bootstrap address may be another name of a broker that
   * was given up, so those are set aside too.
   */
  void keepOnly(Collection<String> live) {
    bootstrapAside = true;
    learn(live);
    if (!live.contains(chosen)) {
      avoid(chosen);
    }
    for (String address : List.copyOf(channels.keySet())) {
      if (!live.contains(address)) {
        channels.remove(address).shutdownNow();
      }
    }
  }

  void recallBootstrap() {
    bootstrapAside = false;
    learn(addresses);
  }

  void avoid(String address) {
    if (address.equals(chosen)) {
      chosen = addresses.get((addresses.indexOf(chosen) + 1) % addresses.size());
    }
  }

  <Q extends MessageLite, A> Call<Q, A> call(
      String address,
      MethodDescriptor<Q, A> method,
      Q request,
      Call.Callback<A> onAnswer,
      Call.Callback<MillstreamException> onFailure) {
    CallOptions options = CallOptions.DEFAULT.withExecutor(loop);
    if (method.getType().serverSendsOneMessage()) {
      long uploadMs = request.getSerializedSize() / UPLOAD_BYTES_PER_MS_MIN;
      options =
          options.withDeadlineAfter(config.requestTimeoutMs + uploadMs, TimeUnit.MILLISECONDS);
    }
    ManagedChannel channel = channels.computeIfAbsent(address, this::connect);
    if (channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
      channel.resetConnectBackoff(); // gRPC's own pauses grow to two minutes
    }
    Login.Attempt attempt = config.login.attempt(address);
    options = options.withCallCredentials(attempt);
    Call.Callback<A> answered =
        answer -> {
          if (attempt != null) {
            attempt.accepted();
          }
          onAnswer.accept(answer);
        };
    Call.Callback<MillstreamException> failed =
        cause -> {
          MillstreamException error = attempt == null ? cause : attempt.failed(cause);
          if (error.is("TIMED_OUT")) {
            timedOutAtMs.put(address, EventLoop.nowMs());
          }
          if (!error.isFinal()) {
            avoid(address);
          }
          onFailure.accept(error);
        };
    var call =
        new Call<>(address, channel.newCall(method, options), method.getType(), answered, failed);
    call.start(request);
    return call;
  }

  void close() {
    channels.values().forEach(ManagedChannel::shutdownNow);
  }

  private ManagedChannel connect(String address) {
    var builder =
        NettyChannelBuilder.forTarget(
            "dns:///" + address.replace("[", "%5B").replace("]", "%5D"), config.credentials);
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
}
