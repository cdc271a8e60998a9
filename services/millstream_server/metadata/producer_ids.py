"""Producer ids that stay unique when the metadata is restored from a backup or emptied.

The replicated counter alone would go back in a restore, while producers that hold later ids keep
running. Brokers would then drop one producer's records as duplicates of another's. A controller
therefore adds a random base to the counter, and draws a new base whenever it becomes active::

    id = (30 random bits, not all zero) * 2^32 + counter

The counter keeps the first 2^32 ids of one history distinct. Two histories repeat an id only if
they draw the same base, with a probability of 2^-30. The base is not replicated, so voters of every
release compute the same image. Coordinator shards and older controllers use the plain counter,
which is below every base. Ids fit into Kafka's signed 64-bit field.
"""

from random import Random


def draw_producer_id_base(random: Random) -> int:
    """The number that a newly active controller adds to the producer id counter."""
    return random.randrange(1, 1 << 30) << 32
