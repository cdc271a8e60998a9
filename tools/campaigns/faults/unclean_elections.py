"""Orders the unclean elections that page-cache topics can need, as an operator would.

A broker that was killed cannot prove that it still has the records of a page-cache topic. If the
disk of the only other in-sync replica fails as well, no replica is eligible (invariant 5, clean
elections). Killing a process loses no records, so the checker excuses no loss after the election.
"""

import contextlib
import threading
from collections.abc import Iterable

from millstream import Admin, MillstreamError, NodeInfo, TopicInfo, TopicPartition
from tools.campaigns.faults.world import PAGE_CACHE, World

_INTERVAL_S = 10.0


class UncleanElections:
    """A thread that looks for such partitions throughout a campaign."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._stopping = threading.Event()

    def start(self) -> None:
        """Begin to watch the running cluster."""
        threading.Thread(target=self._run, daemon=True).start()

    def stop(self) -> None:
        """Order no further elections."""
        self._stopping.set()

    def _run(self) -> None:
        while not self._stopping.wait(_INTERVAL_S):
            with contextlib.suppress(MillstreamError):  # The next round tries again.
                self._elect()

    def _elect(self) -> None:
        world = self._world
        # Retired topics are included, because backups and open transactions wait for them.
        names = [name for name in list(world.ids) if name.startswith(PAGE_CACHE)]
        with Admin(bootstrap_servers=world.cluster.bootstrap_servers) as admin:
            topics = admin.describe_topics(names)
            if partitions := awaiting_election(topics, admin.describe_cluster().nodes):
                world.counts["unclean-elections"] += len(admin.elect_leaders("unclean", partitions))


def awaiting_election(
    topics: Iterable[TopicInfo], nodes: Iterable[NodeInfo]
) -> list[TopicPartition]:
    """Return the partitions that cannot get a leader by themselves, and whose logs are all
    available for a comparison."""
    available_ids = {node.node_id for node in nodes if not (node.fenced or node.shutting_down)}
    return [
        TopicPartition(topic.name, partition.partition)
        for topic in topics
        for partition in topic.partitions
        if not partition.in_sync_replica_ids
        and not partition.eligible_leader_replica_ids
        and not partition.last_known_eligible_leader_ids
        and available_ids.issuperset(partition.replica_ids)
    ]
