"""Importing this module corrects two bugs in kafka-python 3.0.13.

Each leaves a consumer without partitions, whichever broker it uses, and is common only on a busy
machine.
"""

from kafka.cluster import ClusterMetadata
from kafka.coordinator.consumer import ConsumerCoordinator

_need_rejoin = ConsumerCoordinator.need_rejoin
_refresh = ClusterMetadata._do_refresh_metadata


def _need_rejoin_until_rejoined(self):
    """The client abandons a rebalance that it began because of new metadata, if ``poll`` times out
    while the SyncGroup response is in flight."""
    return self.rejoining or _need_rejoin(self)


async def _refresh_again_for_new_topics(self, node_id):
    """The client takes any Metadata response for the update that ``subscribe`` has requested, even
    if the request was sent before the subscription and does not name the topic. It then waits for
    ``metadata_max_age_ms``. The Java client had the same bug (KAFKA-7831)."""
    requested = set(self._topics), self.need_all_topic_metadata
    await _refresh(self, node_id)
    if requested != (self._topics, self.need_all_topic_metadata):
        self.request_update()


ConsumerCoordinator.need_rejoin = _need_rejoin_until_rejoined
ClusterMetadata._do_refresh_metadata = _refresh_again_for_new_topics
