"""A log forgets expired producers although it still has their records."""

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.producers import (
    IDLE_PRODUCERS_KEPT,
    TRANSACTIONAL_EXPIRY_FACTOR,
    AppendedBatch,
    LastMarker,
    ProducerState,
    ProducerTable,
    SequenceDecision,
    TransactionStart,
)
from tests.fakes.storage import Appender, make_batch

EXPIRY_MS = 1000
MUCH_LATER_MS = 1000 * EXPIRY_MS
END_OFFSET = 10_000


def states(offsets: range, *, committed: bool = False) -> dict[int, ProducerState]:
    """Return producers that have appended at time 0, each at the offset that equals its id."""
    return {
        offset: ProducerState(
            epoch=0,
            batches=(AppendedBatch(0, 0, offset, offset, 0),),
            marker=LastMarker(1, offset, 0) if committed else None,
        )
        for offset in reversed(offsets)
    }


@pytest.mark.parametrize(("extra", "expired"), [(-1, []), (0, []), (1, [0]), (2, [0, 1])])
def test_the_latest_producers_are_kept_at_any_age(extra, expired):
    table = ProducerTable(states(range(IDLE_PRODUCERS_KEPT + extra)))
    assert list(table.expired(Timeline(MUCH_LATER_MS), EXPIRY_MS, END_OFFSET)) == expired


@pytest.mark.parametrize(
    ("committed", "limit_ms"), [(False, EXPIRY_MS), (True, EXPIRY_MS * TRANSACTIONAL_EXPIRY_FACTOR)]
)
def test_a_producer_expires_only_after_its_whole_expiry_time(committed, limit_ms):
    table = ProducerTable(states(range(IDLE_PRODUCERS_KEPT + 1), committed=committed))
    assert not table.expired(Timeline(limit_ms), EXPIRY_MS, END_OFFSET)
    assert list(table.expired(Timeline(limit_ms + 1), EXPIRY_MS, END_OFFSET)) == [0]


def test_producers_at_or_above_the_last_stable_offset_displace_no_others():
    table = ProducerTable(states(range(500)))
    assert list(table.expired(Timeline(MUCH_LATER_MS), EXPIRY_MS, IDLE_PRODUCERS_KEPT + 1)) == [0]


def test_open_transactions_and_the_last_marker_survive_expiry():
    table = ProducerTable(states(range(1, 200), committed=True) | states(range(200, 400)))
    table.put(0, ProducerState(0, (), TransactionStart(0, 0)))
    table.forget(table.expired(Timeline(MUCH_LATER_MS), EXPIRY_MS, END_OFFSET))
    assert len(table) == 2 * IDLE_PRODUCERS_KEPT + 1
    assert table.get(0) is not None
    assert table.has_marker_from(199)


def test_expired_producers_leave_the_snapshot_unless_they_append_meanwhile():
    config = LogConfig(preallocate_bytes=0, producer_expiry_ms=EXPIRY_MS)
    appender = Appender(config=config)
    log = appender.log
    for producer_id in range(1, 200):
        appender.append(make_batch(producer_id=producer_id), now_ms=0)
    expired = log.expire_producers(Timeline(MUCH_LATER_MS), log.end_offset)
    late = make_batch(producer_id=1, base_sequence=1)
    appender.append(late, now_ms=MUCH_LATER_MS)
    log.forget_producers(expired)
    log.flush()

    assert len(log.producers) == IDLE_PRODUCERS_KEPT + 1
    assert log.check_producers([late.header], 0)[0].decision is SequenceDecision.DUPLICATE_HIT
    assert Appender(appender.files.copy(), config).log.producers == log.producers
