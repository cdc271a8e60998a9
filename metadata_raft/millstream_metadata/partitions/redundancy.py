"""How many replicas a partition should have, and how well they are spread over racks.

Placement and the health rules share these definitions. The module uses only the standard library.

A rack may be a path such as ``zone/host``. Two replicas in one rack are worse than any number in
one zone. A broker without a rack shares a rack with no other broker.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache

_AUTOMATIC_FACTOR = 3


def automatic_factor(broker_count: int) -> int:
    """Return the replication factor that applies if none is given: three, or the number of brokers
    if there are fewer."""
    return max(1, min(_AUTOMATIC_FACTOR, broker_count))


def enclosing(rack: str) -> list[str]:
    """Return the paths that contain a rack, outermost first: ``a`` and ``a/1`` for ``a/1``."""
    ends = [at for at, character in enumerate(rack) if character == "/" and at]
    return [*(rack[:end] for end in ends), rack] if rack else []


@lru_cache(maxsize=4096)
def crowding(rack: str, others: tuple[str, ...]) -> tuple[int, ...]:
    """Return a key that is smaller the better a replica in ``rack`` is separated from replicas in
    the racks ``others``. It counts those in the same rack, and then those in each enclosing path.
    """
    around = [path for other in others for path in enclosing(other)]
    shared = (around.count(path) for path in enclosing(rack))
    return (others.count(rack) if rack else 0, *filter(None, shared))


def crowding_beside(
    node_id: int, others: Sequence[int], racks: Mapping[int, str]
) -> tuple[int, ...]:
    """Return the ``crowding`` of a replica on a broker, given the brokers of the others."""
    return crowding(racks[node_id], tuple([racks[replica_id] for replica_id in others]))


def spreading_moves(
    replicas: Sequence[int], destinations: Collection[int], racks: Mapping[int, str]
) -> list[tuple[int, int]]:
    """Return each pair (source, destination) of brokers between which moving a replica spreads the
    partition better over racks. ``racks`` must include the replicas and the destinations."""
    moves: list[tuple[int, int]] = []
    for source in replicas:
        rest = [replica_id for replica_id in replicas if replica_id != source]
        before = crowding_beside(source, rest, racks)
        if any(before):
            moves += (
                (source, destination)
                for destination in destinations
                if destination not in replicas
                and crowding_beside(destination, rest, racks) < before
            )
    return moves


class BrokerLayout:
    """Judges the replicas of partitions by what the brokers of a cluster could give them."""

    def __init__(self, racks: Mapping[int, str], destinations: Collection[int]) -> None:
        """``racks`` has all brokers, and ``destinations`` those that may take replicas."""
        self._racks = racks
        self._destinations = destinations
        self._crowded: dict[tuple[int, ...], bool] = {}
        #: The number of replicas that every partition should have at least.
        self.factor = automatic_factor(len(destinations))

    def is_crowded(self, replicas: tuple[int, ...]) -> bool:
        """Return True if moving one of the replicas would spread them better over racks."""
        if replicas not in self._crowded:
            known = [replica_id for replica_id in replicas if replica_id in self._racks]
            self._crowded[replicas] = bool(spreading_moves(known, self._destinations, self._racks))
        return self._crowded[replicas]
