package dev.millstream;

import java.util.Set;

/**
 * Receives changes of a consumer's assignment. It is called inside {@link Consumer#poll} and
 * {@link Consumer#close}, on the calling thread, and its exceptions propagate from those methods.
 */
@FunctionalInterface
public interface RebalanceListener {
  /** Called before partitions are revoked. The consumer still owns them and can commit. */
  void beforeRevoked(Consumer consumer, Set<TopicPartition> partitions);

  /**
   * Called after partitions are assigned and before their first records. Use it to seek. If it
   * throws, the next poll calls it again.
   */
  default void afterAssigned(Consumer consumer, Set<TopicPartition> partitions) {}

  /** Called after the session has expired. Other members may already own these partitions. */
  default void afterLost(Consumer consumer, Set<TopicPartition> partitions) {}
}
