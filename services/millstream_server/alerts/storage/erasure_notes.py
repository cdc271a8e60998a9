"""The notes with which erasures finish their work on alerts without their queries. No I/O.

A note is a record of ``__alert_state`` with the key ``erasure/ID``. Its value is an
``AlertErasureNote`` in Protobuf.
"""

from collections.abc import Collection, Iterable

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.v1.broker_erasure_service_pb2 import AlertErasureNote
from millstream_server.alerts.storage.records import StateRecord
from millstream_server.cluster.erasures.follow_ups import follow_up_id

_PREFIX = b"erasure/"
# An erasure that has not begun this long after its note was stored never will.
_UNCONFIRMED_MS = 86_400_000


def note_record(note: AlertErasureNote) -> StateRecord:
    """Return the record for a note."""
    return _PREFIX + note.erasure_id.hex().encode(), note.SerializeToString()


class ErasureNotes:
    """The notes in the records of the topic."""

    def __init__(self) -> None:
        self.by_erasure_id: dict[bytes, AlertErasureNote] = {}

    def restore(self, stored: Iterable[StateRecord]) -> None:
        """Apply the next records of the topic."""
        for key, value in stored:
            if key.startswith(_PREFIX) and value:
                note = AlertErasureNote.FromString(value)
                self.by_erasure_id[note.erasure_id] = note

    def carried_over(
        self, begun_ids: Collection[bytes], erased_groups: set[int], now: Timeline
    ) -> list[StateRecord]:
        """Return the records of the notes that are still needed, because a follow-up is about to
        erase all earlier records. The digests of its ``erased_groups`` are left out."""
        records = []
        for erasure_id, note in self.by_erasure_id.items():
            may_begin = now.age_ms(note.created_ms) < _UNCONFIRMED_MS
            if follow_up_id(erasure_id) not in begun_ids and (erasure_id in begun_ids or may_begin):
                note.kept_groups[:] = sorted(set(note.kept_groups) - erased_groups)
                records.append(note_record(note))
        return records
