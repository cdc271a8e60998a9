"""The batches that compaction builds: every record and offset is accounted for at each boundary."""

from itertools import product

import pytest

from millstream.record import parse_header
from millstream_server.storage.batches.compacted_batches import (
    BatchCompactor,
    from_offset,
    is_joined,
)
from tests.fakes.stored_batches import FORMATS, covered, records_in, stored_batch

FIRST, END = 100, 106


def batches_of(records, make, **fields):
    """Build batches of two records each."""
    return [make(records[at : at + 2], **fields) for at in range(0, len(records), 2)]


def compacted(batches, keeps=lambda offset: True, *, keeps_header=False):
    compactor = BatchCompactor(
        lambda key, value, offset: keeps(offset), lambda _: keeps_header, log_append_time=False
    )
    done = [new for batch in batches for new in compactor.add(batch, parse_header(batch))]
    return done + compactor.finish()


def some_records(times_ms=range(1_000, 1_006), size=3):
    return [
        (offset, time_ms, b"k%d" % offset, bytes([offset]) * size, [("h", b"%d" % offset)])
        for offset, time_ms in enumerate(times_ms, FIRST)
    ]


def every_subset(records):
    for flags in product((False, True), repeat=len(records)):
        yield [record for record, is_kept in zip(records, flags, strict=True) if is_kept]


def offsets_of(records):
    return {record[0] for record in records}


@pytest.mark.parametrize("make", FORMATS)
@pytest.mark.parametrize("keeps_header", [False, True])
def test_exactly_the_kept_records_remain_and_all_offsets_stay_covered(make, keeps_header):
    batches = batches_of(some_records(), make)
    for kept in every_subset(some_records()):
        new = compacted(batches, offsets_of(kept).__contains__, keeps_header=keeps_header)
        assert records_in(*new) == kept
        assert covered(new) == (FIRST, END)


@pytest.mark.parametrize("make", FORMATS)
def test_the_rest_of_a_joined_batch_has_every_record_from_the_offset_on(make):
    batches = batches_of(some_records(), make)
    for kept in every_subset(some_records()):
        [joined] = compacted(batches, offsets_of(kept).__contains__)
        for offset in range(FIRST, END):
            rest = from_offset(joined, parse_header(joined), offset)
            assert records_in(rest) == [record for record in kept if record[0] >= offset]
            assert covered([rest]) == (offset, END)
            assert is_joined(parse_header(rest))


@pytest.mark.parametrize("make", FORMATS)
@pytest.mark.parametrize(
    "records",
    [some_records(size=100_000), some_records(times_ms=[1, 2, 3, 4, 1 << 32, (1 << 32) + 1])],
    ids=["size", "time"],
)
def test_no_record_is_lost_where_a_joined_batch_is_full(make, records):
    new = compacted(batches_of(records, make))
    assert len(new) == 2
    assert records_in(*new) == records
    assert covered(new) == (FIRST, END)


def test_batches_of_different_leader_epochs_are_not_joined():
    records = some_records()
    batches = [
        *batches_of(records[:4], stored_batch, epoch=1),
        *batches_of(records[4:], stored_batch, epoch=2),
    ]
    for kept in every_subset(records):
        headers = map(parse_header, compacted(batches, offsets_of(kept).__contains__))
        assert [(one.base_offset, one.leader_epoch) for one in headers] == [(100, 1), (104, 2)]


@pytest.mark.parametrize("make", FORMATS)
def test_a_thinned_batch_keeps_the_last_sequence_of_its_producer(make):
    records = some_records()
    batch = make(records, producer_id=7, sequence=40)
    for kept in every_subset(records):
        [new] = compacted([batch], offsets_of(kept).__contains__, keeps_header=True)
        header = parse_header(new)
        assert (header.producer_id, header.base_sequence, header.last_sequence) == (7, 40, 45)
        assert not is_joined(header)
