package dev.millstream;

import dev.millstream.v1.DescribeTopicsRequest;
import dev.millstream.v1.MetadataServiceGrpc;
import java.util.List;

/** Asks for a topic that a send waits for. Clusters that make topics by themselves do so now. */
final class TopicLookup {
  final Backoff backoff;
  long wantedUntilMs;
  private final Brokers brokers;
  private final Cluster cluster;
  private final String name;
  private Call<?, ?> call;
  private boolean found;

  TopicLookup(Brokers brokers, Cluster cluster, String name) {
    this.brokers = brokers;
    this.cluster = cluster;
    this.name = name;
    backoff = new Backoff(brokers, "find topic " + name);
  }

  boolean refused() {
    return backoff.lastError != null && backoff.lastError.isFinal();
  }

  /** Returns whether the look-up is over. It asks once even if the send does not wait at all. */
  boolean advance() {
    if (Call.underWay(call)) {
      return false;
    }
    if (found || refused()) {
      return true;
    }
    if (backoff.due()) {
      if (call != null && EventLoop.nowMs() >= wantedUntilMs) {
        return true;
      }
      var request = DescribeTopicsRequest.newBuilder().addNames(name).setCreateMissing(true);
      call =
          brokers.call(
              brokers.any(),
              MetadataServiceGrpc.getDescribeTopicsMethod(),
              request.build(),
              answer -> watch(),
              backoff::failed);
    }
    return false;
  }

  private void watch() {
    found = true;
    backoff.reset();
    cluster.watch(List.of(name));
  }
}
