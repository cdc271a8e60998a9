package dev.millstream;

import dev.millstream.v1.IsolationLevel;

/** The keys of a consumer. */
final class ConsumerConfig extends ClientConfig {
  final String groupId;
  final String instanceId;
  final String assignor;
  final String offsetReset;
  final boolean autoCommit;
  final int autoCommitIntervalMs;
  final int apiTimeoutMs;
  final int sessionTimeoutMs;
  final int heartbeatIntervalMs;
  final int pollIntervalMs;
  final int pollRecords;
  final int fetchBytes;
  final IsolationLevel isolationLevel;

  ConsumerConfig(ConfigKeys keys) {
    super(keys);
    groupId = keys.text("group.id", "");
    instanceId = keys.text("group.instance.id", "");
    assignor = keys.choice("partition.assignment.strategy", "uniform", "range");
    offsetReset =
        inGroup()
            ? keys.choice("auto.offset.reset", "earliest", "latest", "none")
            : keys.choice("auto.offset.reset", "latest", "earliest", "none");
    autoCommit = keys.choice("enable.auto.commit", "true", "false").equals("true") && inGroup();
    autoCommitIntervalMs = keys.number("auto.commit.interval.ms", 5_000, 1);
    apiTimeoutMs = keys.number("default.api.timeout.ms", 60_000, 1);
    sessionTimeoutMs = keys.number("session.timeout.ms", 10_000, 1_000);
    heartbeatIntervalMs = keys.number("heartbeat.interval.ms", 0, 0);
    pollIntervalMs = keys.number("max.poll.interval.ms", 300_000, 1_000);
    pollRecords = keys.number("max.poll.records", 500, 1);
    fetchBytes = keys.number("fetch.max.bytes", 16 << 20, 1024);
    // Brokers treat an unspecified level as read_committed.
    isolationLevel =
        keys.choice("isolation.level", "read_committed", "read_uncommitted")
                .equals("read_committed")
            ? IsolationLevel.ISOLATION_LEVEL_UNSPECIFIED
            : IsolationLevel.ISOLATION_LEVEL_READ_UNCOMMITTED;
    keys.refuseUnread("consumer");
  }

  boolean inGroup() {
    return !groupId.isEmpty();
  }
}
