package dev.millstream;

import dev.millstream.v1.MetadataServiceGrpc;
import dev.millstream.v1.Node;
import dev.millstream.v1.NodeRole;
import dev.millstream.v1.WatchClusterRequest;
import dev.millstream.v1.WatchClusterResponse;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Watches two brokers to learn when the cluster fences a broker.
 *
 * <p>A frozen broker keeps its connections open. If the client gets its metadata from that broker,
 * it would never learn that the broker was fenced. With two watches, at least one is on another
 * broker. Idle watches send no data.
 */
final class FencedBrokerWatcher {
  private static final int COUNT = 2;
  private static final long BACKOFF_MS = 1_000;

  private final Brokers brokers;
  // The addresses of the live brokers by node id, which the owner keeps up to date.
  private final Map<Integer, String> live;
  private final Map<String, Call<?, ?>> watches = new HashMap<>();
  private long retryAtMs;

  FencedBrokerWatcher(Brokers brokers, Map<Integer, String> live) {
    this.brokers = brokers;
    this.live = live;
  }

  void advance() {
    if (watches.size() == COUNT || live.size() < COUNT || !brokers.loop.due(retryAtMs)) {
      return;
    }
    List<String> addresses = new ArrayList<>(live.values());
    Collections.shuffle(addresses);
    for (String address : addresses) {
      if (watches.size() < COUNT) {
        watches.computeIfAbsent(address, this::watch);
      }
    }
  }

  private Call<?, ?> watch(String address) {
    return brokers.call(
        address,
        MetadataServiceGrpc.getWatchClusterMethod(),
        WatchClusterRequest.getDefaultInstance(),
        change -> received(address, change),
        error -> {
          watches.remove(address);
          retryAtMs = EventLoop.nowMs() + BACKOFF_MS;
        });
  }

  private void received(String address, WatchClusterResponse change) {
    watches.get(address).requestNext();
    Map<Integer, String> others = new HashMap<>(live);
    boolean newlyFenced = false;
    for (Node node : change.getNodesList()) {
      if (node.getFenced() && node.getRolesList().contains(NodeRole.NODE_ROLE_BROKER)) {
        newlyFenced |= others.remove(node.getNodeId()) != null || !change.getComplete();
      }
    }
    if (newlyFenced && !others.isEmpty()) {
      brokers.keepOnly(others.values());
    }
  }
}
