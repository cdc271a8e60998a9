"""A log with batches from before and after changes of message.timestamp.type."""

import pytest

from millstream.record import iterate_frames, parse_header
from millstream_server.broker.fetch.decoding import Window, decode_run
from millstream_server.storage.batches.timestamp_types import has_append_time, retyped
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.producers import SequenceDecision
from tests.fakes.compacting import compact, keyed_batch
from tests.fakes.storage import Appender

# For each offset, whether it was appended under LogAppendTime. Record N is created at 100 + N and
# appended at 5000 + N.
BY_APPEND = [False, False, True, True, False, False, True, False] * 3
TIMES = {n: (5000 if by_append else 100) + n for n, by_append in enumerate(BY_APPEND)}


@pytest.fixture(params=[False, True], ids=["CreateTime", "LogAppendTime"])
def appender(request):
    config = LogConfig(
        preallocate_bytes=0,
        segment_bytes=1024,
        index_interval_bytes=200,
        retention_ms=None,
        compacted=True,
        log_append_time=request.param,
        was_retyped=True,
    )
    appender = Appender(config=config)
    for number, by_append in enumerate(BY_APPEND):
        key = b"same" if number % 5 == 0 else b"%d" % number
        batch = keyed_batch(
            [(key, b"v")], producer_id=7, base_sequence=number, timestamp_ms=100 + number
        )
        appender.append(
            batch if by_append == request.param else retyped(batch), now_ms=5000 + number
        )
    return appender


def times_in(log):
    times, offset = {}, 0
    while data := log.read(offset, 1, log.end_offset):
        header = parse_header(data, next(iterate_frames(data)).batch_start)
        by_append = has_append_time(header, log.config.log_append_time)
        decoded = decode_run(data, Window(0, 0, 99, None), text=False, log_append_time=by_append)
        times |= {record.offset: record.timestamp_ms for record in decoded.records}
        offset = header.next_offset
    return times


@pytest.mark.parametrize("compacted", [False, True])
def test_every_record_keeps_its_timestamp_and_is_found_by_it(appender, compacted):
    log, expected = appender.log, dict(TIMES)
    if compacted:
        assert compact(appender)
        expected = {offset: TIMES[offset] for offset in times_in(log)}
        assert TIMES.keys() - expected.keys() >= {0, 5, 10}
    assert times_in(log) == expected
    for time_ms in (0, *TIMES.values(), 6000):
        later = (found for found in expected.items() if found[1] >= time_ms)
        assert log.find_offset(time_ms, log.end_offset) == next(later, None)
    assert log.find_newest(log.end_offset) == (22, 5022)


def test_a_retry_of_a_marked_batch_is_recognised_after_a_restart(appender):
    appender.files.release_locks()
    log = Appender(appender.files, appender.config).log
    for sequence in range(19, 24):
        retry = keyed_batch([(b"k", b"v")], producer_id=7, base_sequence=sequence)
        [verdict] = log.check_producers([retry.header], 0)
        assert (verdict.decision, verdict.base_offset) == (SequenceDecision.DUPLICATE_HIT, sequence)
