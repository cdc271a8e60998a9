"""Rebuilds a partition of ``__consumer_offsets`` from a backup; see ``group_record.proto``.

Members are left out, so clients of the original must join again and fetch the restored offsets.
Pending offsets are left out, because a restore aborts their transactions.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice

from millstream.record import build_batch, encode_records
from millstream_protocol.v1 import group_record_pb2 as pb
from millstream_server.backup.format.chunks import batches_in
from millstream_server.storage.batches.compacted_batches import rows_of

# Few enough for the size limit of a batch, even with the longest metadata.
_RECORDS_PER_BATCH = 32


class RestoredGroupOffsets:
    """Every replica builds the same batches, because they depend only on the arguments."""

    def __init__(self, end_offsets: Mapping[bytes, Sequence[int]], time_ms: int) -> None:
        """``end_offsets`` are by topic id. The retention of offsets begins again at ``time_ms``."""
        self._end_offsets = end_offsets
        self._time_ms = time_ms
        self._latest: dict[bytes, bytes] = {}

    def replay(self, frames: bytes) -> None:
        """Apply the next batches of the original's log. Raises ValueError."""
        for batch, header in batches_in(frames):
            if header.is_control or not header.record_count:
                continue
            for row in rows_of(batch, header, lambda *_: True):
                if row.value is None:
                    self._latest.pop(row.key or b"", None)
                else:
                    self._latest[row.key or b""] = row.value

    def batches(self) -> Iterator[bytes]:
        """Yield the content of the new log."""
        records = self._records()
        while some := dict(islice(records, _RECORDS_PER_BATCH)):
            yield build_batch(
                encode_records(list(some.values()), list(some)),
                record_count=len(some),
                base_timestamp_ms=self._time_ms,
                max_timestamp_ms=self._time_ms,
            )

    def _records(self) -> Iterator[tuple[bytes, bytes]]:
        for key, value in sorted(self._latest.items()):
            parsed = pb.GroupRecordKey.FromString(key)
            ends = self._end_offsets.get(parsed.position.topic_id, ())
            if parsed.HasField("group"):
                yield key, self._emptied(value)
            elif parsed.HasField("position") and parsed.position.partition < len(ends):
                yield key, self._clamped(value, ends[parsed.position.partition])

    def _emptied(self, value: bytes) -> bytes:
        group = pb.GroupMetadataValue.FromString(value)
        epoch = group.group_epoch + 1
        if group.HasField("classic"):
            classic = pb.ClassicGroup(protocol_type=group.classic.protocol_type)
            group = pb.GroupMetadataValue(classic=classic)
        group.group_epoch = group.target_epoch = epoch
        group.empty_since_ms = self._time_ms
        return group.SerializeToString()

    def _clamped(self, value: bytes, end_offset: int) -> bytes:
        """New records get the offsets from ``end_offset`` on, and must not count as processed."""
        position = pb.CommittedPositionValue.FromString(value)
        if position.offset > end_offset:
            position.offset = end_offset
            position.ClearField("leader_epoch")
        del position.ranges[sum(done.begin < end_offset for done in position.ranges) :]
        for done in position.ranges:
            done.end = min(done.end, end_offset)
        position.commit_timestamp_ms = self._time_ms
        return position.SerializeToString()
