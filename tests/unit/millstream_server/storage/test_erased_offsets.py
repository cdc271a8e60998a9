"""Erased offsets behave like a set of offsets with leader epochs, also after being stored."""

from random import Random

import pytest

from millstream_server.cluster.erasures.wire import decode_erasure, encode_records, record_count
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun, erased_in


@pytest.mark.parametrize("seed", range(5))
def test_a_stored_erasure_names_exactly_its_records(seed):
    random = Random(seed)
    records = {(random.randrange(40), random.randrange(2)) for _ in range(30)}
    stored = encode_records({(b"t", 1): ErasedOffsets.of_records(records)})
    erasures = [decode_erasure(3, stored)]
    erased = erased_in(erasures, b"t", 1, after=2)
    assert record_count(stored) == erased.count == len(records)
    assert not erased_in(erasures, b"t", 0) | erased_in(erasures, b"t", 1, after=3)
    for start in range(42):
        batch = range(start, start + random.randint(1, 5))
        assert erased.overlaps(start, batch.stop) == any(offset in batch for offset, _ in records)
        for epoch in range(3):
            expected = [offset for offset in batch if (offset, epoch) in records]
            assert erased.within(start, batch.stop, epoch) == expected


def test_unscanned_offsets_are_erased_in_all_epochs_up_to_that_of_the_scan():
    erased = ErasedOffsets([ErasedRun.through_epoch(0, 2, last_epoch=3), ErasedRun(1, 3, 3)])
    assert [erased.within(0, 9, epoch) for epoch in (0, 3, 4)] == [[0, 1], [0, 1, 2], []]
