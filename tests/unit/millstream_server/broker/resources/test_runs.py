"""Lookups in a run of batches skip the offsets that have no record."""

from millstream_server.broker.resources.runs import first_append_ms, measure, record_ranges
from tests.fakes.sealed_files import NOW_MS, Batches
from tests.fakes.stored_batches import framed


def test_gaps_have_no_age_and_do_not_count_as_records():
    batches = Batches().add([b"a", b"b"], offset_deltas=[0, 2], last_offset_delta=4)
    batches.append_ms += 1000
    batches.add([], last_offset_delta=1)
    batches.append_ms += 1000
    batches.add([b"c"]).add([], last_offset_delta=0)
    run = measure(framed(*batches), 0)
    assert [first_append_ms(run, offset) for offset in (2, 3, 8)] == [NOW_MS, NOW_MS + 2000, None]
    assert [offset for offsets in record_ranges(run, 1, 9) for offset in offsets] == [2, 7]
