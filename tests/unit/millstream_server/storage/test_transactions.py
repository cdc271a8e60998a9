"""The rules for transactions in a log that ``test_transaction_model.py`` does not reach."""

import json
from random import Random

import pytest
from msgspec.structs import replace

from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.checkpoint import read_checkpoint
from millstream_server.storage.batches.kafka_batches import read_header
from millstream_server.storage.checkpoints.producer_snapshot import decode_snapshot, encode_snapshot
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.markers import is_marker
from millstream_server.storage.model.producers import APPEND, SequenceDecision
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.storage import Appender, make_batch
from tests.fakes.transactional_logs import (
    batches_of,
    committed_rows,
    marker,
    replicated,
    transactional,
)

CONFIG = LogConfig(
    preallocate_bytes=0,
    segment_bytes=1024,
    retention_ms=None,
    compacted=True,
    dirty_ratio_min=0.0,
    tombstone_retention_ms=1_000,
    producer_expiry_ms=5_000,
)
RECORD = [(b"key", b"value")]


def roll(appender: Appender, *, producer_id: int = 0, now_ms: int = 1_000) -> None:
    """Make everything that was written so far available for compaction."""
    appender.append(keyed_batch([(b"filler", bytes(1024))], producer_id=producer_id), now_ms=now_ms)
    appender.append(keyed_batch([(b"filler", b"")]), now_ms=now_ms)
    appender.log.flush()


def marker_offsets(appender: Appender) -> list[int]:
    return [header.base_offset for header, _ in batches_of(appender.log) if is_marker(header)]


def test_the_index_finds_exactly_the_overlapping_transactions() -> None:
    random = Random(1)
    entries = [
        AbortedTransaction(1, max(0, end - random.choice((1, 4, 60))), end)
        for end in range(1, 120, 3)
    ]
    index = AbortedIndex(entries)
    for start in range(125):
        for end in range(start, 125):
            expected = [
                one for one in entries if one.marker_offset >= start and one.first_offset < end
            ]
            assert index.between(start, end) == list(index.part(start).between(0, end)) == expected


def test_a_log_changes_its_formats_only_with_its_first_transaction() -> None:
    appender = Appender(config=CONFIG)

    def versions() -> tuple[int, int]:
        identity = json.loads(read_checkpoint(appender.files, f"{appender.path}/identity"))
        return identity["format_version"], encode_snapshot(appender.log.written_snapshot()[1])[0]

    appender.append(make_batch(producer_id=3))
    assert versions() == (1, 1)
    appender.append(transactional(RECORD, 7))
    assert versions() == (4, 2)


def test_a_snapshot_with_transactions_is_decoded_whole_or_not_at_all() -> None:
    appender = Appender(config=CONFIG)
    appender.append(transactional(RECORD, 7), marker(7, 1, committed=False, epoch=1))
    appender.append(transactional(RECORD, 8), marker(9, 1 << 40, committed=True))
    payload = encode_snapshot(appender.log.written_snapshot()[1])
    decoded = decode_snapshot(payload)
    assert (decoded.producers, list(decoded.aborted)) == (appender.log.producers, [(7, 0, 1)])
    for size in range(len(payload)):
        with pytest.raises(ValueError, match=r"truncated|buffer"):
            decode_snapshot(payload[:size])


def test_a_producer_with_an_open_transaction_never_expires() -> None:
    appender = Appender(config=CONFIG)
    log = appender.log
    first, second = transactional(RECORD, 7), transactional(RECORD, 7, 1)
    log.check_producers([first.header], 0)
    appender.append(first, make_batch(producer_id=8))
    assert log.check_producers([second.header], 0) == [APPEND]
    roll(appender, producer_id=9, now_ms=100_000)
    log.delete_before(log.end_offset)
    assert log.check_producers([second.header], 100_000) == [APPEND]
    assert [producer_id for producer_id, _ in log.producers] == [7, 9]
    appender.append(make_batch())
    assert log.stable_offset(log.end_offset) == log.start_offset


def test_a_retry_after_the_marker_is_a_duplicate_even_if_its_producer_has_expired() -> None:
    appender = Appender(config=CONFIG)
    batch = transactional(RECORD, 7)
    appender.append(batch, marker(7, 1, committed=False))
    for now_ms in (0, 100_000):
        [verdict] = appender.log.check_producers([batch.header], now_ms)
        assert verdict.decision is SequenceDecision.DUPLICATE_HIT


def test_compaction_stops_at_the_last_stable_offset() -> None:
    appender = Appender(config=CONFIG)
    appender.append(keyed_batch([(b"key", b"old")]))
    roll(appender)
    appender.append(transactional([(b"key", b"undecided")], 7))
    roll(appender)
    appender.append(marker(7, 1, committed=True))
    roll(appender)

    def values() -> list[bytes | None]:
        return [value for _, key, value in rows_of(appender.log) if key == b"key"]

    compact(appender, end_offset=marker_offsets(appender)[0])
    assert values() == [b"old", b"undecided"]
    assert compact(appender)
    assert values() == [b"undecided"]


def test_after_a_marker_with_a_higher_epoch_the_sequence_restarts() -> None:
    appender = Appender(config=CONFIG)
    appender.append(transactional(RECORD, 7), marker(7, 1, committed=False, epoch=1))
    decisions = [
        appender.log.producers.check(
            transactional(RECORD, 7, sequence, epoch=epoch).header
        ).decision
        for epoch, sequence in ((0, 1), (1, 1), (1, 0))
    ]
    assert decisions == [
        SequenceDecision.INVALID_EPOCH,
        SequenceDecision.UNKNOWN_PRODUCER,
        SequenceDecision.APPEND,
    ]


def test_retention_trims_the_index() -> None:
    appender = Appender(config=replace(CONFIG, retention_bytes=2_000))
    for number in range(100):
        appender.append(transactional(RECORD, 7, number), marker(7, number + 1, committed=False))
    appender.log.retain(Timeline(1_000), appender.log.end_offset)
    assert [one.marker_offset for one in appender.log.aborted] == marker_offsets(appender)
    assert 0 < len(appender.log.aborted) < 20


def test_compaction_removes_aborted_records_first_and_their_markers_later() -> None:
    appender = Appender(config=CONFIG)
    appender.append(transactional([(b"key", b"committed")], 7), marker(7, 1, committed=True))
    appender.append(transactional([(b"key", b"aborted")], 7, 1), marker(7, 2, committed=False))
    appender.append(marker(7, 3, committed=False))
    roll(appender)
    assert compact(appender, now_ms=10_000)
    assert [row for row in rows_of(appender.log) if row[1] == b"key"] == [(0, b"key", b"committed")]
    assert (marker_offsets(appender), len(appender.log.aborted)) == ([1, 3, 4], 1)
    assert not compact(appender, now_ms=10_999)
    assert not compact(appender, now_ms=11_000, all_in_sync=False)
    assert compact(appender, now_ms=11_000)
    appender.files.power_loss()
    for replica in (appender := Appender(appender.files, CONFIG), replicated(appender)):
        assert (marker_offsets(replica), len(replica.log.aborted)) == ([4], 0)
        assert replica.log.producers.get(7).ended_number == 3
        assert replica.log.check_producers([transactional(RECORD, 7, 2).header], 0) == [APPEND]


def test_the_last_marker_is_removed_when_its_producer_has_expired() -> None:
    appender = Appender(config=CONFIG)
    appender.append(transactional(RECORD, 7))
    appender.log.flush()  # In this snapshot, the transaction is open.
    appender.append(marker(7, 1, committed=True))
    roll(appender, producer_id=8, now_ms=7_000)
    assert compact(appender, now_ms=10_000)
    assert compact(appender, now_ms=11_000)
    assert marker_offsets(appender) == []
    end = appender.log.truncate_to(appender.log.segments.active.base_offset)
    assert appender.log.stable_offset(end) == end
    assert committed_rows(appender.log)[0] == (0, *RECORD[0])


def test_a_compacted_kafka_batch_is_no_longer_transactional_for_kafka_clients() -> None:
    appender = Appender(config=CONFIG)
    appender.append(transactional(RECORD, 7, kafka=True), marker(7, 1, committed=True))
    roll(appender)
    assert compact(appender)
    header, batch = next(batches_of(appender.log))
    inner = read_header(batch, header.payload_start)
    assert (inner.producer_id, inner.attributes & ATTRIBUTE_TRANSACTIONAL) == (7, 0)


def test_lookups_by_time_ignore_markers() -> None:
    appender = Appender(config=CONFIG)
    appender.append(marker(7, 1 << 50, committed=True), now_ms=9_000)
    appender.append(transactional(RECORD, 7), marker(7, 1 << 51, committed=True), now_ms=9_000)
    assert appender.log.find_offset(0, 3).offset == appender.log.find_newest(3).offset == 1
    assert appender.log.find_offset(1_001, 3) is None


def test_recovery_keeps_the_snapshot_of_a_transaction_whose_records_were_deleted() -> None:
    appender = Appender()
    appender.append(transactional([(b"key", b"value")], 7))
    appender.log.sealer.roll()
    appender.log.delete_before(1)
    for _ in range(4):  # Each recovery writes a snapshot, and removes old ones.
        appender.append()
        appender = Appender(appender.files)
    assert appender.log.truncate_to(2) == 2
    assert appender.log.stable_offset(2) == 1
