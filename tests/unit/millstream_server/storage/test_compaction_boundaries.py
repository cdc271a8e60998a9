"""Compaction of records exactly at the boundaries of batches, rounds and the high watermark."""

from itertools import product

import pytest

from millstream_server.storage.model.config import LogConfig
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.storage import Appender

CONFIG = LogConfig(
    preallocate_bytes=0,
    segment_ms=1,
    compacted=True,
    dirty_ratio_min=0,
    tombstone_retention_ms=1_000,
)


def append(appender, *batches):
    """Each batch gets a segment of its own."""
    for batch in batches:
        appender.append(keyed_batch(batch), now_ms=1_000 + 10 * appender.log.end_offset)
    appender.log.flush()


def offsets(appender):
    return [offset for offset, _, _ in rows_of(appender.log)]


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [1, 2, 3])
def test_exactly_the_newest_record_of_each_key_remains_wherever_it_is(batch_size):
    for keys in product((b"a", b"b"), repeat=6):
        appender = Appender(config=CONFIG)
        records = [(key, b"value") for key in keys]
        batches = [records[at : at + batch_size] for at in range(0, 6, batch_size)]
        append(appender, *batches, [(b"active", b"value")])
        assert compact(appender)
        newest = {key: offset for offset, key in enumerate(keys)}
        assert offsets(appender) == [*sorted(newest.values()), 6], keys


@pytest.mark.parametrize(("watermark", "expected"), [(1, 0), (2, 1), (3, 2)])
def test_a_record_at_the_high_watermark_does_not_replace_the_one_before(watermark, expected):
    appender = Appender(config=CONFIG)
    append(appender, *[[(b"a", b"value")]] * 5)
    compact(appender, end_offset=watermark)
    assert offsets(appender) == list(range(expected, 5))


def test_the_first_record_after_the_previous_round_replaces_older_ones():
    appender = Appender(config=CONFIG)
    append(appender, [(b"a", b"old")], [(b"b", b"only")], [(b"a", b"new")])
    compact(appender)
    assert offsets(appender) == [0, 1, 2]
    append(appender, [(b"active", b"value")])
    compact(appender)
    assert offsets(appender) == [1, 2, 3]


def test_the_first_tombstone_after_an_expired_round_gets_its_own_retention_time():
    appender = Appender(config=CONFIG)
    append(appender, [(b"b", b"value")], [(b"a", None)], [(b"b", None)])
    compact(appender, now_ms=10_000)
    append(appender, [(b"active", b"value")])
    compact(appender, now_ms=11_000)
    assert offsets(appender) == [2, 3]
    compact(appender, now_ms=12_000)
    assert offsets(appender) == [3]
