package dev.millstream;

import dev.millstream.v1.MetadataServiceGrpc;
import dev.millstream.v1.Node;
import dev.millstream.v1.NodeRole;
import dev.millstream.v1.Partition;
import dev.millstream.v1.Topic;
import dev.millstream.v1.WatchClusterRequest;
import dev.millstream.v1.WatchClusterResponse;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/** Brokers, topics and leaders, kept up to date by a watch. */
final class Cluster {
  private static final long OUT_OF_TOUCH_MS = 5_000;

  private final Brokers brokers;
  private final Backoff backoff;
  private final Lookouts lookouts;
  private final Runnable onChange;
  private final Set<String> watched = new HashSet<>();
  private final Map<String, Topic> topics = new HashMap<>();
  private final Map<Integer, String> addresses = new HashMap<>();
  private Call<?, ?> watch;
  private long openedAtMs;
  private boolean answered;
  private boolean lastResort;
  private String clusterId = "";
  private long version;

  Cluster(Brokers brokers, Runnable onChange) {
    this.brokers = brokers;
    this.onChange = onChange;
    backoff = new Backoff(brokers, "watch the cluster");
    lookouts = new Lookouts(brokers, addresses);
  }

  void watch(Collection<String> names) {
    if (watched.addAll(names)) {
      Call.cancel(watch);
    }
  }

  /** Null if it is not known. */
  Topic topic(String name) {
    return topics.get(name);
  }

  /** Why the watch is down, if a retry is not likely to help; else null. */
  MillstreamException refusal() {
    return backoff.lastError != null && backoff.lastError.isFinal() ? backoff.lastError : null;
  }

  /** The leader. Without one any broker, which forwards the call or says what is wrong. */
  String route(TopicPartition name) {
    return Objects.requireNonNullElse(leader(name), brokers.any());
  }

  /** Whether the call waits for a former leader, which may be frozen or cut off. */
  boolean misses(Call<?, ?> call, TopicPartition name) {
    String leader = Call.underWay(call) ? leader(name) : null;
    return leader != null && !leader.equals(call.address);
  }

  void advance() {
    lookouts.advance();
    if (Call.underWay(watch)) {
      if (!answered) {
        if (brokers.loop.due(openedAtMs + brokers.config.requestTimeoutMs)) {
          watch.timeOut();
        }
      } else if (lastResort && brokers.loop.due(openedAtMs + OUT_OF_TOUCH_MS)) {
        Call.cancel(watch); // another broker may know more by now
      }
      if (brokers.count() > 1 && brokers.timedOutSince(watch.address, openedAtMs)) {
        Call.cancel(watch);
      }
    }
    if (!Call.underWay(watch) && !watched.isEmpty() && backoff.due()) {
      openedAtMs = EventLoop.nowMs();
      answered = false;
      lastResort = backoff.failures >= brokers.count();
      if (lastResort) {
        brokers.recallBootstrap();
      }
      var request =
          WatchClusterRequest.newBuilder().addAllTopics(watched).setAcceptOutOfTouch(lastResort);
      watch =
          brokers.call(
              brokers.any(),
              MetadataServiceGrpc.getWatchClusterMethod(),
              request.build(),
              this::apply,
              backoff::failed);
      brokers.loop.wakeAt(openedAtMs + brokers.config.requestTimeoutMs);
    }
  }

  private String leader(TopicPartition name) {
    Topic topic = topics.get(name.topic());
    if (topic == null || name.partition() >= topic.getPartitionsCount()) {
      return null;
    }
    Partition partition = topic.getPartitions(name.partition());
    return partition.hasLeaderId() ? addresses.get(partition.getLeaderId()) : null;
  }

  private void apply(WatchClusterResponse change) {
    if (change.getComplete()) {
      if (change.getClusterId().equals(clusterId) && change.getVersion() < version) {
        // Going back would look as if topics had been deleted.
        Call.cancel(watch);
        brokers.avoid(watch.address);
        backoff.failed(
            new MillstreamException(
                "UNAVAILABLE", watch.address + " has old metadata", true, false, 0));
        return;
      }
      clusterId = change.getClusterId();
      topics.clear();
      addresses.clear();
    }
    version = change.getVersion();
    change.getRemovedNodeIdsList().forEach(addresses::remove);
    for (Node node : change.getNodesList()) {
      if (node.getRolesList().contains(NodeRole.NODE_ROLE_BROKER) && !node.getFenced()) {
        String host = node.getHost();
        boolean bareIpv6 = host.contains(":") && !host.startsWith("[");
        addresses.put(
            node.getNodeId(), (bareIpv6 ? "[" + host + "]" : host) + ":" + node.getPort());
      } else {
        addresses.remove(node.getNodeId());
      }
    }
    brokers.learn(addresses.values());
    topics.values().removeIf(topic -> change.getRemovedTopicIdsList().contains(topic.getTopicId()));
    change.getTopicsList().forEach(topic -> topics.put(topic.getName(), topic));
    answered = true;
    backoff.reset();
    watch.requestNext();
    onChange.run();
  }
}
