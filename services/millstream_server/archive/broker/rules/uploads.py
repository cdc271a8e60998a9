"""Decides which part of a sealed segment is uploaded."""

from collections.abc import Sequence


def upload_start(local: range, archived: Sequence[range], end_offset: int) -> int | None:
    """Return the offset from which a local segment is uploaded, or None if that gains nothing.

    ``local`` has the segment's offsets from the log start offset on, ``archived`` those of the
    entries that overlap it, and ``end_offset`` is where the archive continues. An upload replaces
    only whole entries. Another replica may have written them, so their boundaries can differ.
    """
    covered = [entry for entry in archived if entry.start >= local.start]
    if local.stop > end_offset:
        return covered[0].start if covered else end_offset
    if len(covered) > 1 and covered[-1].stop == local.stop:
        return covered[0].start
    return None
