"""Allocates the ids of new schemas.

Stored records may name ids that this registry does not know: those of another registry, which count
from 1, and those that this cluster allocated before it was restored, or before its data folders
were rolled back. Ids therefore count from a random base, which is far from all known ids. Nothing
reveals a rollback, but an election follows it, so the base is renewed under each controller.
"""

from collections.abc import Collection
from itertools import pairwise

from millstream_metadata.schemas import SchemaRegistry

#: The first byte of each of these ids is a control character that no log line has after a zero
#: byte. Masks rely on that to distinguish a schema's prefix from text.
ALLOCATED_IDS = range(0x0E00_0000, 0x1B00_0000)
#: Far more ids than a registry can hold.
DISTANCE = 1_000_000


def allocate_id(registry: SchemaRegistry, controller_epoch: int, chance: float) -> int:
    """Return an unused id. ``chance`` is a random number that is at least 0 and below 1."""
    schema_id = registry.next_id if registry.next_id_epoch == controller_epoch else 0
    while schema_id in registry.schemas:
        schema_id += 1
    return schema_id if schema_id in ALLOCATED_IDS else _random_base(registry.schemas, chance)


def _random_base(known_ids: Collection[int], chance: float) -> int:
    inner = sorted(schema_id for schema_id in known_ids if schema_id in ALLOCATED_IDS)
    gaps = list(pairwise([ALLOCATED_IDS.start - 1, *inner, ALLOCATED_IDS.stop]))
    # Once the gaps are narrow, the distance shrinks, so that the choice stays wide.
    distance = min(DISTANCE, max(high - low for low, high in gaps) // 4)
    choices = [range(low + distance, high - distance + 1) for low, high in gaps]
    position = int(chance * sum(map(len, choices)))
    for choice in choices:
        if position < len(choice):
            return choice[position]
        position -= len(choice)
    raise AssertionError(f"{chance} is not below 1")
