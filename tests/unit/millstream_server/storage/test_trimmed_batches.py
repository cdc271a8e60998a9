"""Trimming a batch keeps its offsets and its later records."""

from random import Random

import pytest

from millstream.record import parse_header
from millstream_server.storage.batches.trimmed_batches import trimmed
from millstream_server.storage.model.config import BATCH_BYTES_MAX
from tests.fakes.sealed_files import Batches, random_batches, rows_in
from tests.fakes.stored_batches import covered


@pytest.mark.parametrize("seed", range(4))
def test_a_trimmed_batch_has_exactly_the_records_from_the_offset_on(seed):
    random = Random(seed)
    for batch in random_batches(random):
        header = parse_header(batch)
        offset = random.randint(header.base_offset, header.next_offset)
        parts = trimmed(batch, header, offset)
        assert covered(parts) == covered([batch])
        assert rows_in(parts) == [row for row in rows_in([batch]) if row["offset"] >= offset]


def test_a_batch_is_divided_if_a_gap_would_make_it_too_large():
    values = [b""] * 1000 + [bytes(BATCH_BYTES_MAX - 5000)]
    [batch] = Batches().add(values, producer_id=1, base_sequence=7)
    parts = trimmed(batch, parse_header(batch), 1)
    assert max(map(len, parts)) <= BATCH_BYTES_MAX
    assert rows_in(parts) == rows_in([batch])[1:]
    assert parse_header(parts[-1]).last_sequence == parse_header(batch).last_sequence
