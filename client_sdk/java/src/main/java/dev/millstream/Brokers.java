package dev.millstream;

import com.google.protobuf.MessageLite;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.MethodDescriptor;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/** The connections of a client, and its choice of a broker for calls that any of them serves. */
final class Brokers {
  // Beyond request.timeout.ms, a request gets the time to upload it at 8 kB/s.
  private static final int UPLOAD_BYTES_PER_MS_MIN = 8;

  final EventLoop loop;
  final ClientConfig config;
  final Warnings warnings = new Warnings();
  private final Map<String, Connections> connections = new HashMap<>();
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
    for (String address : List.copyOf(connections.keySet())) {
      if (!live.contains(address)) {
        connections.remove(address).close();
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
    boolean isStream = !method.getType().serverSendsOneMessage();
    if (!isStream) {
      long uploadMs = request.getSerializedSize() / UPLOAD_BYTES_PER_MS_MIN;
      options =
          options.withDeadlineAfter(config.requestTimeoutMs + uploadMs, TimeUnit.MILLISECONDS);
    }
    connections.computeIfAbsent(address, _ -> new Connections(address, config));
    Connections.Connection connection = connections.get(address).choose(isStream);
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
          noteFailure(address, error);
          onFailure.accept(error);
        };
    ClientCall<Q, A> wire = connection.channel().newCall(method, options);
    var call = new Call<>(loop, address, wire, method.getType(), answered, failed);
    if (isStream) {
      connection.streams().add(call);
    }
    call.start(request);
    return call;
  }

  /** Reconnects to an address after an error that the wrong node would return. */
  void noteFailure(String address, MillstreamException error) {
    if (error.is("NOT_LEADER", "UNAVAILABLE", "UNSUPPORTED") && connections.containsKey(address)) {
      connections.get(address).reconnect();
    }
  }

  void close() {
    connections.values().forEach(Connections::close);
  }
}
