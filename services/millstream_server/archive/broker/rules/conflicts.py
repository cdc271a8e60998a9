"""Detects that the archive holds another history than this cluster's log.

Two logs that have the same leader epoch at an offset are equal up to it (KIP-101). For example, if
the archive's last record is offset 199 of epoch 3, but the leader has epoch 4 at that offset, an
unclean election has replaced records that were already archived.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import HEAD, ObjectStem
from millstream_server.storage.model.epochs import EpochHistory, EpochStart


class ConflictError(Exception):
    """Stops the archiving of a partition until an operator resumes it."""


class LogHistory(NamedTuple):
    """The offsets and epochs of a leader's log."""

    start_offset: int
    local_start_offset: int
    end_offset: int
    epochs: EpochHistory


def sequence_of(name: str) -> int:
    """Return the sequence number in an object's name, or 0 if it has none."""
    stem = ObjectStem.parse(name)
    return stem.sequence if stem else 0


def foreign_heads(published: Iterable[str], committed: str) -> list[str]:
    """Return the published heads that this cluster cannot have written, the newest last.

    A head is published only after its commit. ``committed`` is the name of the current head, or
    empty, and must have been read after the listing.
    """
    first = max(1, sequence_of(committed))
    return sorted(
        name
        for name in published
        if name.endswith(HEAD) and name != committed and sequence_of(name) >= first
    )


def contradiction(log: LogHistory, pointer: ArchivePointer | None) -> str:
    """Return why a leader's log cannot continue the archive, or an empty string if it can."""
    end_offset = pointer.end_offset if pointer else 0
    if max(end_offset, log.start_offset) < log.local_start_offset:
        return (
            f"the archive ends at offset {end_offset}, but the leader's disk begins at offset "
            f"{log.local_start_offset}"
        )
    if pointer is None or not pointer.segment_count:
        return ""
    if log.end_offset < end_offset:
        return (
            f"the archive ends at offset {end_offset}, beyond the log end offset "
            f"{log.end_offset}, as after an unclean election"
        )
    if end_offset > log.start_offset:
        epoch = log.epochs.epoch_of(end_offset - 1)
        if epoch != pointer.last_epoch:
            return (
                f"offset {end_offset - 1} has leader epoch {pointer.last_epoch} in the archive, "
                f"but {epoch} in the log, as after an unclean election"
            )
    return ""


def _agreed_end(log: LogHistory, offsets: range, epochs: Sequence[EpochStart]) -> int:
    """Return the offset up to which an archived segment has the records of the log."""
    archived = EpochHistory(epochs)
    common = range(max(offsets.start, log.start_offset), min(offsets.stop, log.end_offset))
    changes = [common.start, *(entry.start_offset for entry in (*epochs, *log.epochs.entries))]
    return min(
        (at for at in changes if at in common and archived.epoch_of(at) != log.epochs.epoch_of(at)),
        default=common.stop,
    )


class Resolution(NamedTuple):
    """The part of an archive that stays in a log."""

    # The new log start offset.
    start_offset: int
    # The number of whole segments, and the offsets that are needed of the next one.
    kept_count: int
    part: range = range(0)


def resolve(log: LogHistory, segments: Sequence[ArchivedSegment]) -> Resolution:
    """Keep the segments that agree with the log, if they reach the leader's disk without a gap."""
    start_offset = max(log.start_offset, segments[0].base_offset if segments else 0)
    count = 0
    kept_end = start_offset
    agreed = start_offset
    for segment in segments:
        agreed = _agreed_end(log, range(segment.base_offset, segment.end_offset), segment.epochs)
        if agreed < segment.end_offset:
            break
        count = count + 1
        kept_end = agreed
    if not start_offset <= log.local_start_offset <= agreed:
        return Resolution(log.local_start_offset, 0)
    return Resolution(start_offset, count, range(kept_end, log.local_start_offset))


def longest_run(log: LogHistory, found: Iterable[ArchivedSegment]) -> list[ArchivedSegment]:
    """Return the consecutive segments that agree with the log, and extend the leader's disk back
    the furthest. ``found`` may have gaps and overlaps."""
    # The start offset and the last segment of the best run, by its end offset.
    starts: dict[int, int] = {}
    lasts: dict[int, ArchivedSegment] = {}
    for segment in sorted(found, key=lambda segment: segment.base_offset):
        base = segment.base_offset
        end = segment.end_offset
        start = starts.get(base, max(base, log.start_offset))
        agrees = _agreed_end(log, range(base, end), segment.epochs) == end
        if agrees and base < end and start < starts.get(end, end):
            starts[end] = start
            lasts[end] = segment
    ends = (end for end, start in starts.items() if start <= log.local_start_offset <= end)
    offset = min(ends, key=lambda end: (starts[end], -end), default=-1)
    run = []
    while offset in lasts:
        run.append(lasts[offset])
        offset = run[-1].base_offset
    return run[::-1]
