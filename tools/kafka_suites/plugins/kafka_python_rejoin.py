"""Importing this module corrects a bug in kafka-python 3.0.13.

The client abandons a rebalance that it began because of new metadata, if ``poll`` times out while
the SyncGroup response is on its way. The consumer then never receives its partitions, whichever
broker it uses. On a busy machine, this happens to tests that poll with a short timeout.
"""

from kafka.coordinator.consumer import ConsumerCoordinator

_need_rejoin = ConsumerCoordinator.need_rejoin
ConsumerCoordinator.need_rejoin = lambda self: self.rejoining or _need_rejoin(self)
