"""Chooses brokers for replicas and coordinators for shards.

Every node must get the same result from the same input. The functions are therefore pure, and never
iterate over a set without sorting it.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.image import Image, NodeState, ShardLease
from millstream_protocol.errors import Reason, ServiceError

# Topic and number of a partition.
Place = tuple[str, int]


class BrokerLoad(Struct, frozen=True):
    """A broker that may take replicas, with its current load."""

    node_id: int
    rack: str
    # The number of partitions whose preferred leader is this broker, and the number of its
    # replicas.
    leaders: int
    replicas: int


def broker_loads(image: Image, *, available: bool = True) -> list[BrokerLoad]:
    """The brokers that may take replicas, by node id: those that can lead now or, if not
    ``available``, those that are down, stopping or have a failed disk. Walks the whole image."""
    leaders: Counter[int] = Counter()
    replicas: Counter[int] = Counter()
    for topic in image.topics.values():
        for partition in topic.partitions:
            leaders[partition.replicas[0]] += 1
            for node_id in partition.replicas:
                replicas[node_id] += 1
    return [
        BrokerLoad(node_id, node.rack, leaders[node_id], replicas[node_id])
        for node_id, node in sorted(image.nodes.items())
        if node.takes_replicas and node.may_lead == available
    ]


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


def place_partitions(
    loads: Sequence[BrokerLoad], count: int, factor: int, *, topic_leaders: Mapping[int, int]
) -> list[tuple[int, ...]]:
    """Choose the replicas of ``count`` new partitions, the preferred leader first.

    Leaders are spread evenly within the topic, and then within the cluster. ``topic_leaders`` has
    each broker's current number of leaders in the topic. The other replicas go to unused racks
    while there are any, and within them to the brokers with the fewest replicas. Raises ValueError
    if there are fewer brokers than ``factor``.
    """
    if not 1 <= factor <= len(loads):
        raise ValueError(f"{factor} replicas need {factor} brokers, but there are {len(loads)}")
    own = {load.node_id: topic_leaders.get(load.node_id, 0) for load in loads}
    leaders = {load.node_id: load.leaders for load in loads}
    replicas = {load.node_id: load.replicas for load in loads}
    racks = {load.node_id: load.rack for load in loads}
    placed = []
    for _ in range(count):
        leader = min(own, key=lambda one: (own[one], leaders[one], replicas[one], one))
        own[leader] += 1
        leaders[leader] += 1
        chosen = [leader]
        while len(chosen) < factor:
            used = Counter(racks[one] for one in chosen)
            rest = [one for one in own if one not in chosen]
            chosen.append(min(rest, key=lambda one: (used[racks[one]], replicas[one], one)))
        for one in chosen:
            replicas[one] += 1
        placed.append(tuple(chosen))
    return placed


def add_replicas(
    loads: Sequence[BrokerLoad], kept: Sequence[int], count: int, racks: Mapping[int, str]
) -> list[int]:
    """Choose up to ``count`` brokers for additional replicas of a partition that keeps its replicas
    on ``kept``. Brokers in other racks come first, and then brokers with the fewest replicas.
    ``racks`` must include the brokers in ``kept``, even if they cannot take new replicas."""
    chosen = list(kept)
    for _ in range(count):
        used = Counter(racks[one] for one in chosen)
        rest = [load for load in loads if load.node_id not in chosen]
        if not rest:
            break
        best = min(rest, key=lambda load: (used[load.rack], load.replicas, load.node_id))
        chosen.append(best.node_id)
    return chosen[len(kept) :]


class Placer:
    """Chooses brokers for more replicas of partitions. Each choice counts towards their load."""

    def __init__(self, image: Image, *, available: bool = True) -> None:
        """Chooses among the brokers that ``broker_loads`` returns."""
        self.loads = broker_loads(image, available=available)
        self._racks = {node_id: node.rack for node_id, node in image.nodes.items()}

    def take(self, kept: Sequence[int], count: int) -> list[int]:
        """Choose ``count`` more brokers for a partition, or fewer if there are not enough."""
        taken = add_replicas(self.loads, kept, count, self._racks)
        self.loads = [
            replace(load, replicas=load.replicas + 1) if load.node_id in taken else load
            for load in self.loads
        ]
        return taken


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
            taker = max(live, key=lambda one: (targets[one] - kept[one], -one))
            kept[taker] += 1
            owners[number] = taker
    return tuple(_leased(lease, owner) for lease, owner in zip(leases, owners, strict=True))


def _even_targets(leases: Sequence[ShardLease], live: Collection[int]) -> dict[int, int]:
    # The nodes that own the most shards get the larger shares, so that the fewest shards move.
    owned = Counter(lease.owner_id for lease in leases)
    share, larger = divmod(len(leases), len(live))
    by_owned = sorted(live, key=lambda one: (-owned[one], one))
    return {one: share + (1 if rank < larger else 0) for rank, one in enumerate(by_owned)}


def _leased(lease: ShardLease, owner: int | None) -> ShardLease:
    if lease.owner_id == owner:
        return lease
    return replace(lease, owner_id=owner, shard_epoch=lease.shard_epoch + 1)


def even_out(
    partitions: Mapping[Place, Sequence[int]], racks: Mapping[int, str]
) -> dict[Place, tuple[int, ...]]:
    """Return new replica lists for the partitions that have to move to balance the brokers.
    Afterwards, the brokers' replica counts differ by at most one, and leaders are spread as evenly
    as the replicas allow.

    ``racks`` has the brokers that may take replicas. A replica moves only if the partition then
    spans at least as many racks as before. Partitions with a replica on any other broker stay as
    they are.
    """
    placed = {
        place: list(ids) for place, ids in sorted(partitions.items()) if set(ids) <= racks.keys()
    }
    held: dict[int, dict[Place, None]] = {one: {} for one in sorted(racks)}
    leads = Counter(dict.fromkeys(held, 0))
    for place, ids in placed.items():
        leads[ids[0]] += 1
        for one in ids:
            held[one][place] = None
    while (move := _next_move(placed, held, leads, racks)) is not None:
        place, giver, taker = move
        index = placed[place].index(giver)
        placed[place][index] = taker
        del held[giver][place]
        held[taker][place] = None
        if index == 0:
            leads[giver] -= 1
            leads[taker] += 1
    _even_out_leads(placed, leads)
    return {place: tuple(ids) for place, ids in placed.items() if ids != list(partitions[place])}


def _next_move(
    placed: Mapping[Place, Sequence[int]],
    held: Mapping[int, Collection[Place]],
    leads: Mapping[int, int],
    racks: Mapping[int, str],
) -> tuple[Place, int, int] | None:
    """The next replica to move, from a broker with many replicas to one with few: (partition,
    giver, taker)."""
    by_load = sorted(held, key=lambda one: len(held[one]))
    for giver in reversed(by_load):
        for taker in by_load:
            if len(held[giver]) - len(held[taker]) <= 1:
                break
            # The first replica is the preferred leader. Prefer a move that evens out leaders too.
            with_lead = leads[giver] > leads[taker]
            found = None
            for place in held[giver]:
                ids = placed[place]
                if taker in ids:
                    continue
                after = {racks[one] for one in ids if one != giver} | {racks[taker]}
                if len(after) < len({racks[one] for one in ids}):
                    continue
                found = place
                if (ids[0] == giver) == with_lead:
                    break
            if found is not None:
                return found, giver, taker
    return None


def _even_out_leads(placed: Mapping[Place, list[int]], leads: Counter[int]) -> None:
    """Make another replica the preferred leader where its broker leads fewer partitions."""
    changed = True
    while changed:
        changed = False
        for ids in placed.values():
            taker = min(ids, key=lambda one: leads[one])
            if leads[ids[0]] - leads[taker] > 1:
                leads[ids[0]] -= 1
                leads[taker] += 1
                ids.remove(taker)
                ids.insert(0, taker)
                changed = True
