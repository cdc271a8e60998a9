"""Retention, its preview and the disk limit measure sealed segments by their size on disk."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.retention import size_once_sealed
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender, make_batch
from tests.fakes.trimming import retain

pytestmark = pytest.mark.slow

MB = 10**6


@pytest.fixture(scope="module")
def files():
    """Two sealed segments of 30 records. Each record has 300 kB, and takes 100 kB on disk."""
    appender, random = Appender(), Random(1)
    for now_ms in (1_000, 5_000):
        for _ in range(30):
            appender.append(make_batch([random.randbytes(100_000) + bytes(200_000)]), now_ms=now_ms)
        seal(appender.log)
    appender.directory.close()
    return appender.files


@pytest.fixture
def appender(files):
    return Appender(files.copy())


@pytest.mark.parametrize(
    ("retention_ms", "kept_records", "start"),
    [
        (9_500, None, 0),
        (6_000, None, 30),
        (1_000, None, 60),
        (None, 61, 0),
        (None, 28, 30),
        (None, 44.5, 15),
        (None, 9.5, 50),
    ],
)
def test_retention_deletes_what_its_preview_has_announced(
    appender, retention_ms, kept_records, start
):
    log, before = appender.log, appender.log.size_bytes
    limit = kept_records and int(kept_records * before / 60)
    config = replace(log.config, retention_ms=retention_ms, retention_bytes=limit)
    preview = log.expired(config, Timeline(10_000))
    log.configure(config)
    for _ in range(2):
        retain(appender, now_ms=10_000)
        assert log.expired(config, Timeline(10_000)) == (0, 0)
        seal(log)
    assert log.start_offset == preview.record_count == start
    assert before - log.size_bytes == pytest.approx(preview.size_bytes, rel=0.1)


def test_a_follower_can_leave_the_size_limit_to_its_leader(appender):
    appender.log.configure(replace(appender.config, retention_bytes=MB))
    appender.log.retain(Timeline(10_000), 60, by_size=False)
    assert appender.log.start_offset == 0


@pytest.mark.parametrize(
    ("limit", "lasting", "start"), [(150_000, 0, 0), (150_000, MB, 8), (12_000, 0, 7)]
)
def test_a_backlog_loses_only_the_segments_that_would_not_fit_once_sealed(limit, lasting, start):
    appender = Appender()
    for _ in range(10):
        appender.append(make_batch([bytes(100_000)]))
        appender.log.sealer.roll()
    appender.log.configure(replace(appender.config, retention_bytes=limit))
    appender.log.retain(Timeline(10_000), 10, lasting_bytes=lasting)
    assert appender.log.start_offset == start


def test_little_is_expected_from_sealing_a_log_that_has_not_compressed_so_far():
    size = 10**8
    assert size_once_sealed(size, size, (100, 3000)) < 0.1 * size
    assert size_once_sealed(size, size, (10**7, 10**7)) > 0.7 * size


def test_the_oldest_parts_cover_the_retained_records_up_to_the_high_watermark(appender):
    log, record_bytes = appender.log, appender.log.size_bytes / 60
    log.delete_before(5)
    assert log.retention.retained_bytes() == pytest.approx(55 * record_bytes, rel=0.01)
    parts = log.retention.oldest_parts(100 * MB, int(9.5 * record_bytes), 42, Timeline(0))
    assert [part.end_offset for part in parts] == [15, 25, 30, 40, 42]
    assert sum(part.size_bytes for part in parts) == pytest.approx(37 * record_bytes, rel=0.01)
