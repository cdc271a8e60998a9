"""The run of batches that a follower receives if its log ends inside a batch that compaction
merged."""

import pytest

from millstream.record import iterate_frames, parse_header
from millstream_server.broker.resources.runs import from_within, measure
from millstream_server.storage.batches.compacted_batches import BatchCompactor
from tests.fakes.stored_batches import framed, records_in, stored_batch

RECORDS = [(offset, 1_000, b"k%d" % offset, b"value", []) for offset in range(10, 15)]


@pytest.mark.parametrize("offset", [11, 12, 13])
def test_a_run_from_within_a_joined_batch_has_every_record_from_that_offset_on(offset):
    compactor = BatchCompactor(lambda *_: True, lambda _: False, log_append_time=False)
    for batch in (stored_batch([record]) for record in RECORDS[:4]):
        assert not compactor.add(batch, parse_header(batch))
    run = from_within(measure(framed(*compactor.finish(), stored_batch(RECORDS[4:])), 10), offset)
    batches = [run.data[frame.batch_start : frame.end] for frame in iterate_frames(run.data)]
    assert records_in(*batches) == RECORDS[offset - 10 :]
    assert (run.first_offset, run.next_offset) == (offset, 15)


def test_a_batch_as_its_producer_sent_it_is_never_split():
    run = measure(framed(stored_batch(RECORDS)), 10)
    assert from_within(run, 12) == run
