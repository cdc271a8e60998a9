package dev.millstream;

import java.util.Set;

/**
 * Hears of changes to a consumer's partitions. It is called inside {@link Consumer#poll} and {@link
 * Consumer#close}, on their thread, and what it throws comes out of them.
 */
@FunctionalInterface
public interface RebalanceListener {
  /** These partitions are about to go. They are still owned, so a commit still works. */
  void beforeRevoked(Consumer consumer, Set<TopicPartition> partitions);

  /** These partitions are new. None of their records was returned yet: the place for a seek. */
  default void afterAssigned(Consumer consumer, Set<TopicPartition> partitions) {}

  /** The session has ended, and other members may own these partitions already. */
  default void afterLost(Consumer consumer, Set<TopicPartition> partitions) {}
}
