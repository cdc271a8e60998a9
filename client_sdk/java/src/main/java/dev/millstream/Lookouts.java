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
 * Hears from two brokers which others the cluster gives up.
 *
 * <p>A frozen broker keeps its connections open, and if it is the one whose metadata a client
 * watches, nobody would tell the client. Of two, one is not that broker. At rest they send nothing.
 */
final class Lookouts {
  private static final int COUNT = 2;
  private static final long PAUSE_MS = 1_000;

  private final Brokers brokers;
  // The addresses of the live brokers by node id, which the owner keeps up to date.
  private final Map<Integer, String> live;
  private final Map<String, Call<?, ?>> posted = new HashMap<>();
  private long postAtMs;

  Lookouts(Brokers brokers, Map<Integer, String> live) {
    this.brokers = brokers;
    this.live = live;
  }

  void advance() {
    if (posted.size() == COUNT || live.size() < COUNT || !brokers.loop.due(postAtMs)) {
      return;
    }
    List<String> addresses = new ArrayList<>(live.values());
    Collections.shuffle(addresses);
    for (String address : addresses) {
      if (posted.size() < COUNT) {
        posted.computeIfAbsent(address, this::watch);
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
          posted.remove(address);
          postAtMs = EventLoop.nowMs() + PAUSE_MS;
        });
  }

  private void received(String address, WatchClusterResponse change) {
    posted.get(address).requestNext();
    Map<Integer, String> others = new HashMap<>(live);
    boolean news = false;
    for (Node node : change.getNodesList()) {
      if (node.getFenced() && node.getRolesList().contains(NodeRole.NODE_ROLE_BROKER)) {
        news |= others.remove(node.getNodeId()) != null || !change.getComplete();
      }
    }
    if (news && !others.isEmpty()) {
      brokers.keepOnly(others.values());
    }
  }
}
