"""Chooses brokers for replicas and coordinators for shards.

Every node must get the same result from the same input. The functions are therefore pure, and never
iterate over a set without sorting it.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.image import Image, NodeState, ShardLease
from millstream_metadata.partitions.redundancy import crowding, crowding_beside, spreading_moves
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

# Topic and number of a partition.
PartitionName = tuple[str, int]


class BrokerLoad(Struct, frozen=True):
    """A broker that may take replicas, with its current load."""

    node_id: int
    rack: str
    # The number of partitions whose preferred leader is this broker, and the number of its
    # replicas.
    leaders: int
    replicas: int
    # False if the broker is down, is stopping or has a failed disk.
    available: bool = True


class ClusterLoad:
    """Counts the partitions of an image, and those of each broker. Creating it walks the whole
    image, so the decisions of a batch share one."""

    def __init__(self, image: Image) -> None:
        self._image = image
        self._leaders: Counter[int] = Counter()
        self._replicas: Counter[int] = Counter()
        self.partition_count = 0
        partitions = chain.from_iterable(map(attrgetter("partitions"), image.topics.values()))
        for replicas, count in Counter(map(attrgetter("replicas"), partitions)).items():
            self._count(replicas, count)

    def brokers(self) -> list[BrokerLoad]:
        """The brokers that may take replicas, by node id."""
        leaders, replicas = self._leaders, self._replicas
        return [
            BrokerLoad(node_id, node.rack, leaders[node_id], replicas[node_id], node.may_lead)
            for node_id, node in sorted(self._image.nodes.items())
            if node.takes_replicas
        ]

    def apply(self, commands: Iterable[pb.MetadataCommand]) -> int:
        """Count the commands that create partitions or delete a topic of the image. Returns the
        change in the number of partitions."""
        before = self.partition_count
        for command in commands:
            for assignment in (*command.add_topic.assignments, *command.add_partitions.assignments):
                self._count(assignment.replica_ids, 1)
            # A new partition gets its replicas on unavailable brokers by a reassignment.
            for node_id in command.reassign_partition.target_replica_ids:
                self._replicas[node_id] += not self._image.nodes[node_id].may_lead
            if command.HasField("remove_topic"):
                for partition in self._image.topics[command.remove_topic.topic_id].partitions:
                    self._count(partition.replicas, -1)
        return self.partition_count - before

    def _count(self, replicas: Sequence[int], count: int) -> None:
        self.partition_count += count
        self._leaders[replicas[0]] += count
        for node_id in replicas:
            self._replicas[node_id] += count


def broker_loads(image: Image) -> list[BrokerLoad]:
    """The brokers that may take replicas, by node id. Walks the whole image."""
    return ClusterLoad(image).brokers()


def check_takes_replicas(image: Image, node_id: int, *, has_one: bool = False) -> None:
    """Check a broker that a client chose for a partition. The broker may be down. It may also be
    decommissioning if ``has_one`` says that it already holds a replica. Raises ServiceError
    INVALID_REPLICA_ASSIGNMENT."""
    node = image.nodes.get(node_id)
    if node is None or "broker" not in node.roles:
        role = "" if node is None else ": that node only coordinates groups"
        raise ServiceError(Reason.INVALID_REPLICA_ASSIGNMENT, f"there is no broker {node_id}{role}")
    if not has_one and node.decommissioning:
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT, f"broker {node_id} is being decommissioned"
        )


class Placer:
    """Chooses brokers for replicas. Each choice counts towards the broker's load."""

    def __init__(self, loads: Sequence[BrokerLoad], racks: Mapping[int, str]) -> None:
        """``racks`` must include every broker that has a replica, even if it takes no new ones."""
        self._loads = loads
        self._racks = racks
        self.replicas = Counter({load.node_id: load.replicas for load in loads})

    @classmethod
    def of(cls, image: Image) -> "Placer":
        """Create a placer for the brokers of an image."""
        return cls(
            broker_loads(image), {node_id: node.rack for node_id, node in image.nodes.items()}
        )

    def take(self, kept: Sequence[int], count: int) -> list[int]:
        """Choose ``count`` more brokers for a partition with replicas on ``kept``, or fewer if
        there are not enough.

        The spread over racks comes first, because a placement outlasts an outage: a broker that is
        down is chosen if no available broker spreads the partition as well. Among equals, the
        broker with the fewest replicas is chosen.
        """
        chosen = list(kept)
        for _ in range(count):
            used = tuple([self._racks[replica_id] for replica_id in chosen])
            ranks = [self._rank(load, used) for load in self._loads if load.node_id not in chosen]
            if not ranks:
                break
            best = min(ranks)[-1]
            self.replicas[best] += 1
            chosen.append(best)
        return chosen[len(kept) :]

    def _rank(
        self, load: BrokerLoad, used: tuple[str, ...]
    ) -> tuple[tuple[int, ...], bool, int, int, int]:
        # Brokers without a rack may be in the same one, so an unused rack is the safer choice.
        unknown = 0 if load.rack else used.count("")
        held = self.replicas[load.node_id]
        return crowding(load.rack, used), not load.available, unknown, held, load.node_id


def place_partitions(
    loads: Sequence[BrokerLoad], count: int, factor: int, *, topic_leaders: Mapping[int, int]
) -> list[tuple[int, ...]]:
    """Choose the replicas of ``count`` new partitions, the preferred leader first.

    Leaders are spread evenly over the available brokers, of which there must be one: first within
    the topic, and then within the cluster. ``topic_leaders`` has each broker's current number of
    leaders in the topic. A ``Placer`` chooses the other replicas. Raises ValueError if there are
    fewer brokers than ``factor``.
    """
    if not 1 <= factor <= len(loads):
        raise ValueError(f"{factor} replicas need {factor} brokers, but there are {len(loads)}")
    own = {load.node_id: topic_leaders.get(load.node_id, 0) for load in loads if load.available}
    leaders = {load.node_id: load.leaders for load in loads}
    placer = Placer(loads, {load.node_id: load.rack for load in loads})
    placed = []
    for _ in range(count):
        leader = min(
            own,
            key=lambda node_id: (own[node_id], leaders[node_id], placer.replicas[node_id], node_id),
        )
        own[leader] += 1
        leaders[leader] += 1
        placer.replicas[leader] += 1
        placed.append((leader, *placer.take([leader], factor - 1)))
    return placed


def keep_replicas(
    replicas: Sequence[int], isr: Collection[int], count: int, racks: Mapping[int, str]
) -> list[int]:
    """Choose up to ``count`` of a partition's replicas, and return them in their order. The spread
    over racks comes first, and then membership in the ISR."""
    kept: list[int] = []
    for _ in range(min(count, len(replicas))):
        rest = (replica_id for replica_id in replicas if replica_id not in kept)
        kept.append(
            min(
                rest,
                key=lambda replica_id: (
                    crowding_beside(replica_id, kept, racks),
                    replica_id not in isr,
                ),
            )
        )
    return sorted(kept, key=replicas.index)


def raise_replication(
    partitions: Mapping[PartitionName, Sequence[int]],
    factor: int,
    racks: Mapping[int, str],
    *,
    destinations: Collection[int],
    down: Collection[int],
) -> dict[PartitionName, tuple[int, ...]]:
    """Return new replica lists for the partitions that have fewer than ``factor`` replicas.

    Each partition keeps its replicas, and gets more on the brokers in ``destinations``. The
    preferred leaders of these partitions are spread like those of new ones. ``racks`` has all
    brokers, and ``down`` those that are not available.
    """
    short = {place: ids for place, ids in sorted(partitions.items()) if len(ids) < factor}
    held = Counter(replica_id for ids in partitions.values() for replica_id in ids)
    staying = [(place[0], ids[0]) for place, ids in partitions.items() if place not in short]
    own = Counter(staying)
    leaders = Counter(leader for _, leader in staying)
    loads = [
        BrokerLoad(node_id, racks[node_id], 0, held[node_id], node_id not in down)
        for node_id in sorted(destinations)
    ]
    placer = Placer(loads, racks)
    raised = {}
    for (topic, number), kept in short.items():
        ids = [*kept, *placer.take(kept, factor - len(kept))]
        *_, leader = min(
            (
                replica_id not in destinations,
                own[topic, replica_id],
                leaders[replica_id],
                index,
                replica_id,
            )
            for index, replica_id in enumerate(ids)
        )
        own[topic, leader] += 1
        leaders[leader] += 1
        raised[topic, number] = (
            leader,
            *(replica_id for replica_id in ids if replica_id != leader),
        )
    return raised


def lease_shards(
    leases: Sequence[ShardLease], nodes: Mapping[int, NodeState]
) -> tuple[ShardLease, ...]:
    """Distribute the shards over the available coordinators, so that their numbers of shards differ
    by at most one, with as few moves as possible. A new owner raises the epoch of the lease
    (invariant 28, shard ownership)."""
    live = sorted(node_id for node_id, node in nodes.items() if node.may_coordinate)
    if not live:
        return tuple(_leased(lease, None) for lease in leases)
    targets = _even_targets(leases, live)
    kept: Counter[int] = Counter()
    owners: list[int | None] = []
    for lease in leases:
        owner = lease.owner_id
        stays = owner in targets and kept[owner] < targets[owner]
        if owner is not None and stays:
            kept[owner] += 1
        owners.append(owner if stays else None)
    for number, owner in enumerate(owners):
        if owner is None:
            destination = max(
                live, key=lambda node_id: (targets[node_id] - kept[node_id], -node_id)
            )
            kept[destination] += 1
            owners[number] = destination
    return tuple(_leased(lease, owner) for lease, owner in zip(leases, owners, strict=True))


def _even_targets(leases: Sequence[ShardLease], live: Collection[int]) -> dict[int, int]:
    # The nodes that own the most shards get the larger shares, so that the fewest shards move.
    owned = Counter(lease.owner_id for lease in leases)
    share, larger = divmod(len(leases), len(live))
    by_owned = sorted(live, key=lambda node_id: (-owned[node_id], node_id))
    return {node_id: share + (1 if rank < larger else 0) for rank, node_id in enumerate(by_owned)}


def _leased(lease: ShardLease, owner: int | None) -> ShardLease:
    if lease.owner_id == owner:
        return lease
    return replace(lease, owner_id=owner, shard_epoch=lease.shard_epoch + 1)


def even_out(
    partitions: Mapping[PartitionName, Sequence[int]], racks: Mapping[int, str]
) -> dict[PartitionName, tuple[int, ...]]:
    """Return new replica lists for the partitions that have to move to balance the brokers.
    Afterwards, every partition is spread over racks as well as possible. As far as that allows, the
    brokers' replica counts differ by at most one, and the leaders are spread evenly.

    ``racks`` has the brokers that may take replicas. Partitions with a replica on any other broker
    stay as they are.
    """
    placed = {
        place: list(ids) for place, ids in sorted(partitions.items()) if set(ids) <= racks.keys()
    }
    held: dict[int, dict[PartitionName, None]] = {node_id: {} for node_id in sorted(racks)}
    leads = Counter(dict.fromkeys(held, 0))
    for place, ids in placed.items():
        leads[ids[0]] += 1
        for replica_id in ids:
            held[replica_id][place] = None

    def move(place: PartitionName, source: int, destination: int) -> None:
        index = placed[place].index(source)
        placed[place][index] = destination
        del held[source][place]
        held[destination][place] = None
        if index == 0:
            leads[source] -= 1
            leads[destination] += 1

    for place, ids in placed.items():
        while moves := spreading_moves(ids, held, racks):
            move(place, *min(moves, key=lambda pair: len(held[pair[1]]) - len(held[pair[0]])))
    while (found := _next_move(placed, held, leads, racks)) is not None:
        move(*found)
    _even_out_leads(placed, leads)
    return {place: tuple(ids) for place, ids in placed.items() if ids != list(partitions[place])}


def _next_move(
    placed: Mapping[PartitionName, Sequence[int]],
    held: Mapping[int, Collection[PartitionName]],
    leads: Mapping[int, int],
    racks: Mapping[int, str],
) -> tuple[PartitionName, int, int] | None:
    """The next replica to move, from a broker with many replicas to one with few: (partition,
    source, destination)."""
    by_load = sorted(held, key=lambda node_id: len(held[node_id]))
    for source in reversed(by_load):
        for destination in by_load:
            if len(held[source]) - len(held[destination]) <= 1:
                break
            # The first replica is the preferred leader. Prefer a move that evens out leaders too.
            with_lead = leads[source] > leads[destination]
            found = None
            for place in held[source]:
                ids = placed[place]
                if destination in ids:
                    continue
                rest = [replica_id for replica_id in ids if replica_id != source]
                if crowding_beside(destination, rest, racks) > crowding_beside(source, rest, racks):
                    continue
                found = place
                if (ids[0] == source) == with_lead:
                    break
            if found is not None:
                return found, source, destination
    return None


def _even_out_leads(placed: Mapping[PartitionName, list[int]], leads: Counter[int]) -> None:
    """Make another replica the preferred leader where its broker leads fewer partitions."""
    changed = True
    while changed:
        changed = False
        for ids in placed.values():
            destination = min(ids, key=lambda replica_id: leads[replica_id])
            if leads[ids[0]] - leads[destination] > 1:
                leads[ids[0]] -= 1
                leads[destination] += 1
                ids.remove(destination)
                ids.insert(0, destination)
                changed = True
