"""Chooses the objects that a lifecycle rule would reach first."""

from collections.abc import Sequence

# Amazon S3 moves only objects of at least this size to another storage class, by default.
_TRANSITION_BYTES_MIN = 128 * 1024


def sample_indexes(sizes: Sequence[int]) -> list[int]:
    """Return the objects to read, given the sizes of a partition's oldest ones in order.

    The oldest object expires first. But retention may have rewritten it recently, and it may be too
    small for a transition, so the next one of sufficient size is read too. The choice is the same
    each time, because a read keeps an object in the expensive tier of a class that follows access.
    """
    later = range(1, len(sizes))
    large = [index for index in later if sizes[index] >= _TRANSITION_BYTES_MIN]
    return [0, *(large or later)[:1]] if sizes else []
