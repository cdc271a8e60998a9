"""A log knows below which offset it may lack tombstones (invariant 64, missed deletions)."""

import pytest

from millstream_server.runtime.system.checkpoint import write_checkpoint
from millstream_server.storage.model.config import LogConfig
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.storage import Appender

CONFIG = LogConfig(
    preallocate_bytes=0,
    segment_bytes=2000,
    compacted=True,
    dirty_ratio_min=0,
    tombstone_retention_ms=0,
)
TOMBSTONE = (2, b"a", None)


def append(appender: Appender, key: bytes, value: bytes | None) -> None:
    appender.append(keyed_batch([(key, value)]))
    appender.append(keyed_batch([(None, b"x" * 1900)]))
    appender.log.flush()


@pytest.fixture
def appender() -> Appender:
    """A log whose next compaction removes a tombstone."""
    appender = Appender(config=CONFIG)
    for key, value in ((b"a", b"1"), (b"a", None), (b"b", b"1")):
        append(appender, key, value)
    assert compact(appender)
    return appender


def stored_horizon(appender: Appender) -> int:
    horizon = Appender(appender.files, config=CONFIG).log.cleaner.checkpoint.horizon
    assert horizon == appender.log.cleaner.checkpoint.horizon
    return horizon


def test_the_horizon_stays_while_a_replica_is_outside_the_isr(appender):
    append(appender, b"b", b"2")
    assert compact(appender, all_in_sync=False)
    assert TOMBSTONE in rows_of(appender.log)
    assert stored_horizon(appender) == 0


def test_the_horizon_is_stored_before_a_tombstone_is_removed(appender, monkeypatch):
    monkeypatch.setattr(appender.log, "note_compacted", lambda _: None)  # The broker crashes.
    compact(appender)
    assert TOMBSTONE not in rows_of(appender.log)
    assert stored_horizon(appender) > TOMBSTONE[0]


def test_the_horizon_of_a_log_without_tombstones_advances_too():
    appender = Appender(config=CONFIG)
    for key in (b"a", b"b", b"c"):
        append(appender, key, b"1")
        compacted_end = appender.log.cleaner.checkpoint.end_offset
        compact(appender)
    assert stored_horizon(appender) == compacted_end > 0


def test_a_compaction_keeps_a_horizon_that_was_adopted_meanwhile(appender):
    compact(appender, between=lambda: appender.log.cleaner.set_horizon(100))
    assert stored_horizon(appender) == 100


def test_a_truncation_keeps_the_horizon(appender):
    compact(appender)
    horizon = appender.log.cleaner.checkpoint.horizon
    appender.log.truncate_to(3)
    assert appender.log.cleaner.checkpoint.end_offset == 0
    assert stored_horizon(appender) == horizon > 0


def test_the_loss_epoch_survives_a_compaction_and_a_truncation(appender):
    compact(appender, between=lambda: appender.log.cleaner.set_loss_epoch(7))
    appender.log.truncate_to(3)
    assert Appender(appender.files, config=CONFIG).log.cleaner.checkpoint.loss_epoch == 7


def test_a_checkpoint_of_release_0_6_0_has_its_horizon_at_its_end(appender):
    payload = b'{"end": 4, "rounds": [[4, 10000]], "tombstones": false}'
    write_checkpoint(appender.files, f"{appender.log.path}/compacted", payload)
    checkpoint = Appender(appender.files, config=CONFIG).log.cleaner.checkpoint
    assert (checkpoint.horizon, checkpoint.loss_epoch) == (4, 0)


def test_a_log_with_a_corrupt_checkpoint_assumes_the_highest_horizon_and_loss_epoch(appender):
    """No segment shows that its batches arrived compacted."""
    log = appender.log
    log.cleaner.set_horizon(3)
    appender.files.open(f"{log.path}/compacted").write(0, [b"corrupt"])
    checkpoint = Appender(appender.files, config=CONFIG).log.cleaner.checkpoint
    assert checkpoint.end_offset == 0
    assert (checkpoint.horizon, checkpoint.loss_epoch) == (log.end_offset, log.epochs.latest)
