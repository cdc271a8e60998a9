"""The note of an erasure stays readable, and lasts until its follow-up has begun."""

from pathlib import Path

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.v1.broker_erasure_service_pb2 import AlertErasureNote
from millstream_server.alerts.decisions.erased_groups import UnknownGroups
from millstream_server.alerts.storage.erasure_notes import ErasureNotes, note_record
from millstream_server.alerts.storage.ledger import AlertLedger
from millstream_server.cluster.erasures.follow_ups import follow_up_id

GOLDEN = Path(__file__).with_name("erasure_note.hex")
ID = bytes(range(16))
DAY_MS = 86_400_000


def restored(*records):
    notes = ErasureNotes()
    notes.restore(records)
    return notes


def test_a_stored_note_still_keeps_its_groups():
    key, value = map(bytes.fromhex, GOLDEN.read_text().split())
    note = restored((key, value)).by_erasure_id[ID]
    assert note_record(note) == (key, value)
    assert (note.topics, note.history_end_offset) == (["logs"], 7)
    assert note.history.runs[0].lengths == [3, 1]
    groups = UnknownGroups(note.kept_groups, lambda _: True)
    assert not groups.has_group(["logs"], {"user": "ann", "host": "web"})
    assert not groups.has_example(["logs"], "9 groups fire, such as web/ann")
    assert groups.has_group(["logs"], {"user": "bob", "host": "web"})
    AlertLedger(1000).restore([(key, value)])


@pytest.mark.parametrize(
    ("begun_ids", "now_ms", "is_kept"),
    [
        ([], 1, True),
        ([], DAY_MS, False),
        ([ID], 9 * DAY_MS, True),
        ([ID, follow_up_id(ID)], 1, False),
    ],
)
def test_a_note_survives_another_follow_up_without_its_groups(begun_ids, now_ms, is_kept):
    notes = restored(note_record(AlertErasureNote(erasure_id=ID, kept_groups=[1, 2])))
    expected = note_record(AlertErasureNote(erasure_id=ID, kept_groups=[1]))
    assert notes.carried_over(begun_ids, {2}, Timeline(now_ms)) == ([expected] if is_kept else [])
