"""The consumer decodes and combines columns."""

from array import array

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream import ConsumerBatch
from millstream._fetch.decode import concatenate
from millstream.record.columns import CorruptRecordsError, decode_records, encode_records
from millstream.record.wire import RawRecords

DATA = st.none() | st.binary(max_size=3)
HEADERS = st.lists(st.tuples(st.text(max_size=2), DATA), max_size=2)


@given(st.lists(st.tuples(DATA, DATA, st.integers(-9, 9), HEADERS), min_size=1, max_size=5))
def test_unwanted_columns_are_left_out(records):
    payload, count = encode_records(*zip(*records, strict=True)), len(records)
    expected = decode_records(payload, count)
    for name in ("keys", "values", "headers"):
        assert decode_records(payload, count, **{name: False}) == expected._replace(**{name: None})


@pytest.mark.parametrize(
    ("ends", "nulls"),
    [([3, 2, 4], []), ([5, 4], []), ([2**32 - 1, 0, 4], []), ([4], [0]), ([0, 4], [2])],
)
def test_descending_end_positions_and_wrong_null_indexes_are_corrupt(ends, nulls):
    columns = {"value_ends": array("I", ends).tobytes(), "null_values": array("I", nulls).tobytes()}
    payload = RawRecords(values=b"abcd", **columns).SerializeToString()
    with pytest.raises(CorruptRecordsError):
        decode_records(payload, len(ends))


@pytest.mark.parametrize(("last", "offsets"), [(2, range(3)), (5, [0, 1, 5])])
def test_combined_batches_fill_the_columns_that_only_some_have(last, offsets):
    first = ConsumerBatch("t", 0, 1, range(2), [7, 8], [b"a", b"b"], None, None)
    second = ConsumerBatch("t", 0, 1, [last], [9], None, None, [(("h", b""),)])
    assert concatenate([first, second]) == ConsumerBatch(
        "t", 0, 1, offsets, [7, 8, 9], [b"a", b"b", None], None, [(), (), (("h", b""),)]
    )
