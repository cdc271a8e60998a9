"""Decides what ``millstream cluster replicate`` does, without I/O."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from millstream_metadata.partitions.redundancy import automatic_factor
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.records.positions import PartitionId
from millstream_server.cluster.health_rules import nodes_are

_Replicas = Mapping[PartitionId, tuple[int, ...]]


@dataclass(frozen=True)
class ReplicationPlan:
    """The reassignments that give every partition ``factor`` replicas."""

    factor: int
    # The reassignments to start.
    targets: _Replicas
    # Reassignments in progress that already raise a partition to the factor.
    running: _Replicas
    # The number of replicas that each of these partitions has without its reassignment.
    before: Mapping[PartitionId, int]
    # The partitions that stay as they are because they need an unavailable broker, and a clause
    # that names these brokers.
    blocked: frozenset[PartitionId]
    obstacle: str

    def followed_by(self, later: "ReplicationPlan", started: _Replicas) -> "ReplicationPlan":
        """Return this plan with the reassignments that were started from a later plan."""
        return ReplicationPlan(
            self.factor,
            {**self.targets, **started},
            {**later.running, **self.running},
            {**later.before, **self.before},
            later.blocked,
            later.obstacle,
        )

    def document(self) -> dict[str, Any]:
        """Return the plan as a machine-readable document."""
        raised = sorted({**self.running, **self.targets}.items())
        topics: dict[str, list[PartitionId]] = {}
        for place, _ in raised:
            topics.setdefault(place[0], []).append(place)
        return {
            "factor": self.factor,
            "topics": [
                {
                    "topic": topic,
                    "partitionCount": len(places),
                    "factorBefore": min(self.before[place] for place in places),
                    "factorAfter": self.factor,
                }
                for topic, places in topics.items()
            ],
            "partitions": [
                {"topic": topic, "partition": number, "replicaIds": list(ids)}
                for (topic, number), ids in raised
            ],
            "blockedPartitions": [
                {"topic": topic, "partition": number} for topic, number in sorted(self.blocked)
            ],
        }


def plan_replication(
    partitions: _Replicas,
    reassignments: Sequence[Mapping[str, Any]],
    brokers: Sequence[Mapping[str, Any]],
    unavailable: Mapping[int, str],
    factor: int | None,
) -> ReplicationPlan:
    """Plan the reassignments. ``partitions`` has the replicas after the ``reassignments`` in
    progress, which the plan extends. Raises CommandError if there are too few brokers."""
    # Imported here, because it loads Protobuf, which the help of the command does not need.
    from millstream_metadata.partitions.placement import raise_replication

    racks = {broker["nodeId"]: broker["rack"] for broker in brokers}
    destinations = {broker["nodeId"] for broker in brokers if not broker["decommissioning"]}
    factor = factor or automatic_factor(len(destinations))
    if factor > len(destinations):
        raise CommandError(
            f"replication factor {factor} exceeds the number of usable brokers, "
            f"{len(destinations)}; `millstream broker list` shows the brokers"
        )
    raised = raise_replication(
        partitions, factor, racks, destinations=destinations, down=unavailable
    )
    blocked = {place: ids for place, ids in raised.items() if unavailable.keys() & ids}
    before = {place: len(partitions[place]) for place in raised}
    running = {}
    for reassignment in reassignments:
        place, target = (
            (reassignment["topic"], reassignment["partition"]),
            tuple(reassignment["targetReplicaIds"]),
        )
        before[place] = (
            len(target)
            - len(reassignment["addingReplicaIds"])
            + len(reassignment["removingReplicaIds"])
        )
        if before[place] < factor <= len(target):
            running[place] = target
    return ReplicationPlan(
        factor,
        {place: ids for place, ids in raised.items() if place not in blocked},
        running,
        before,
        frozenset(blocked),
        obstacles(blocked.values(), unavailable),
    )


def unavailable_brokers(
    brokers: Sequence[Mapping[str, Any]], rejecting: Collection[int], silent: Collection[int] = ()
) -> dict[int, str]:
    """Map each broker that cannot join the ISR, or that this client cannot reach, to its state.
    The disks of the brokers in ``rejecting`` are full or have failed."""
    states = dict.fromkeys(rejecting, "rejecting writes")
    states |= dict.fromkeys(silent, "not responding at the address in advertised.listeners")
    for broker in brokers:
        if broker["fenced"] or broker["shuttingDown"]:
            states[broker["nodeId"]] = "down" if broker["fenced"] else "drained or stopping"
        elif not broker["port"]:
            states[broker["nodeId"]] = "missing this client's listener"
    return states


def obstacles(targets: Iterable[Sequence[int]], unavailable: Mapping[int, str]) -> str:
    """Return a clause such as ``broker 3 is down`` for the unavailable brokers in these replica
    lists. It is empty if there are none."""
    by_state: dict[str, list[int]] = {}
    for node_id in sorted(
        unavailable.keys() & {replica_id for ids in targets for replica_id in ids}
    ):
        by_state.setdefault(unavailable[node_id], []).append(node_id)
    return " and ".join(f"{nodes_are(ids, 'broker')} {state}" for state, ids in by_state.items())
