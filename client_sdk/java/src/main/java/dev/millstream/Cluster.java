package dev.millstream;

import com.google.protobuf.ByteString;
import dev.millstream.v1.DescribeTopicsRequest;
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
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/** Brokers, topics and leaders, kept up to date by a watch. */
final class Cluster {
  static final String RESTORED = "the cluster was restored from a backup or emptied";
  private static final long OUT_OF_TOUCH_MS = 5_000;

  private final Brokers brokers;
  private final Backoff backoff;
  private final FencedBrokerWatcher fencedBrokerWatcher;
  private final Runnable onChange;
  private final Runnable onRestore;
  private final Set<String> watched = new HashSet<>();
  private final Map<String, Topic> topics = new HashMap<>();
  private final Map<Integer, String> addresses = new HashMap<>();
  // The denials for watched topics that the client may not describe, by name.
  private Map<String, MillstreamException> denials = new HashMap<>();
  private Call<?, ?> watch;
  private long openedAtMs;
  private boolean answered;
  private boolean lastResort;
  private String clusterId = "";
  private long version;
  // The brokers' token for the history that led to that version.
  private ByteString history = ByteString.EMPTY;
  private int restores;

  Cluster(Brokers brokers, Runnable onChange, Runnable onRestore) {
    this.brokers = brokers;
    this.onChange = onChange;
    this.onRestore = onRestore;
    backoff = new Backoff(brokers, "watch the cluster");
    fencedBrokerWatcher = new FencedBrokerWatcher(brokers, addresses);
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

  /** How often the cluster was restored from a backup or emptied while this client ran. */
  int restores() {
    return restores;
  }

  /** Whether the watch is down, so that the cluster may have been restored unnoticed. */
  boolean stale() {
    // A broker's limit of watches must not stop commits.
    return backoff.lastError != null && !backoff.lastError.is("THROTTLED");
  }

  /** Why the watch is down or omits a topic, if a retry is not likely to help; else null. */
  MillstreamException refusal() {
    if (backoff.lastError != null && backoff.lastError.isFinal()) {
      return backoff.lastError;
    }
    return denials.isEmpty() ? null : denials.values().iterator().next();
  }

  /** Returns the denial that keeps the watch down, or else optionally those of the topics. */
  Collection<MillstreamException> denials(boolean ofTopics) {
    if (backoff.lastError != null && backoff.lastError.isDenial()) {
      return List.of(backoff.lastError);
    }
    return ofTopics ? denials.values() : List.of();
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
    brokers.loop.wakeAt(brokers.config.login.renew());
    fencedBrokerWatcher.advance();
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
          WatchClusterRequest.newBuilder()
              .addAllTopics(watched)
              .setAcceptOutOfTouch(lastResort)
              .setHistory(history);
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

  /**
   * Asks why topics are missing, because a watch omits the topics that the client may not describe.
   * A change of permissions restarts the watch.
   */
  private void findDenials() {
    Map<String, MillstreamException> found = new HashMap<>();
    denials = found;
    for (String name : watched) {
      if (!topics.containsKey(name)) {
        brokers.call(
            watch.address,
            MetadataServiceGrpc.getDescribeTopicsMethod(),
            DescribeTopicsRequest.newBuilder().addNames(name).build(),
            answer -> {},
            error -> {
              if (error.is("PERMISSION_DENIED")) {
                found.put(name, error);
              }
            });
      }
    }
  }

  private void apply(WatchClusterResponse change) {
    boolean restored = false;
    if (change.getComplete()) {
      String id = change.getClusterId();
      restored =
          change.getDiverged() || !id.isEmpty() && !clusterId.isEmpty() && !id.equals(clusterId);
      if (!restored && change.getVersion() < version) {
        // Going back would look as if topics had been deleted.
        Call.cancel(watch);
        brokers.avoid(watch.address);
        String message =
            watch.address
                + " has old metadata; after a restore from a backup, create a new client";
        backoff.failed(new MillstreamException("UNAVAILABLE", message, true, false, 0));
        return;
      }
      clusterId = id;
      topics.clear();
      addresses.clear();
    }
    version = change.getVersion();
    if (!change.getHistory().isEmpty()) {
      history = change.getHistory();
    }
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
    if (change.getComplete()) {
      findDenials();
    }
    denials.keySet().removeIf(topics::containsKey);
    answered = true;
    backoff.reset();
    watch.requestNext();
    if (restored) {
      restores++;
      Warnings.always(RESTORED + "; the client drops its metadata and positions");
      onRestore.run();
    }
    onChange.run();
  }
}
