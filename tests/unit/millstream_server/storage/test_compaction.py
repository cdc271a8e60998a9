"""Which records compaction keeps, and that it changes nothing else in the log."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream_server.storage.model.config import LogConfig
from tests.fakes.compacting import Keyed, Row, compact, keyed_batch, rows_of
from tests.fakes.killed_job import runs_to_its_end
from tests.fakes.storage import Appender

CONFIG = LogConfig(
    preallocate_bytes=0,
    segment_bytes=2000,
    index_interval_bytes=300,
    compacted=True,
    dirty_ratio_min=0,
    tombstone_retention_ms=0,
)


def log_with(*batches: list[Keyed], config: LogConfig = CONFIG) -> Appender:
    """Create a log with each batch in its own segment, followed by an active segment."""
    appender = Appender(config=config)
    for batch in batches:
        appender.append(keyed_batch(batch))
        appender.append(keyed_batch([(None, b"x" * 1900)]))
    appender.log.flush()
    return appender


def keyed(rows: list[Row]) -> list[Row]:
    return [row for row in rows if row[1] is not None]


def test_the_newest_record_of_each_key_is_left_at_its_offset() -> None:
    appender = log_with([(b"a", b"1"), (b"b", b"2")], [(b"a", b"3"), (b"c", b"4")], [(b"d", b"5")])
    assert compact(appender)
    assert keyed(rows_of(appender.log)) == [
        (1, b"b", b"2"),
        (3, b"a", b"3"),
        (4, b"c", b"4"),
        (6, b"d", b"5"),
    ]
    again = Appender(appender.files, config=CONFIG)
    assert rows_of(again.log) == rows_of(appender.log)
    assert not compact(again), "nothing is new"


def test_records_without_a_key_stay() -> None:
    appender = log_with([(None, b"1"), (b"a", None)], [(None, b"2")])
    before = [row for row in rows_of(appender.log) if row[1] is None]
    compact(appender)
    compact(appender)
    assert [row for row in rows_of(appender.log) if row[1] is None] == before


def test_a_tombstone_goes_once_it_is_old_and_every_replica_has_it() -> None:
    config = replace(CONFIG, tombstone_retention_ms=1_000)
    appender = log_with([(b"a", b"1")], [(b"a", None)], [(b"b", b"1")], config=config)
    assert compact(appender, now_ms=10_000)
    assert keyed(rows_of(appender.log))[0] == (2, b"a", None)
    assert not compact(appender, now_ms=10_999)
    assert not compact(appender, now_ms=11_000, all_in_sync=False)
    assert compact(appender, now_ms=11_000)
    assert keyed(rows_of(appender.log)) == [(4, b"b", b"1")]


def test_only_closed_segments_below_the_high_watermark_are_touched() -> None:
    appender = log_with([(b"a", b"1")], [(b"a", b"2")], [(b"a", b"3")])
    compact(appender, end_offset=4)
    assert keyed(rows_of(appender.log)) == [(2, b"a", b"2"), (4, b"a", b"3")]


def test_more_keys_than_can_be_noted_take_several_rounds() -> None:
    batches = [[(b"%d" % (n % 7), b"%d" % n)] for n in range(28)]
    appender = log_with(*batches)
    rounds = 0
    while compact(appender, keys_max=3):
        rounds += 1
        assert rounds < 50
    assert rounds > 1
    left = [key for _, key, _ in keyed(rows_of(appender.log))]
    # The last batches are in the active segment.
    assert len(left) <= 8


def test_young_records_stay_for_as_long_as_they_should() -> None:
    appender = Appender(config=replace(CONFIG, compaction_lag_ms=500))
    for number in range(4):
        appender.append(keyed_batch([(b"a", b"%d" % number)]), now_ms=1_000 * number)
        appender.append(keyed_batch([(None, b"x" * 1900)]), now_ms=1_000 * number)
    appender.log.flush()
    compact(appender, now_ms=1_500)
    assert [value for _, _, value in keyed(rows_of(appender.log))] == [b"1", b"2", b"3"]


def test_what_a_producer_sent_last_is_known_to_a_copy_of_the_log() -> None:
    appender = Appender(config=CONFIG)
    sequence = 0
    for number in range(20):
        batch = keyed_batch(
            [(b"a", b"%d" % number), (b"b", b"x" * 300)], producer_id=7, base_sequence=sequence
        )
        sequence += 2
        appender.append(batch)
    appender.log.flush()
    known = appender.log.producers.get(7)
    assert compact(appender)
    # Only the segment files remain, so the state must be recovered from their batches.
    for name in appender.files.list_directory(appender.folder):
        if name.endswith(".producers"):
            appender.files.remove(f"{appender.folder}/{name}")
    again = Appender(appender.files, config=CONFIG)
    assert again.log.producers.get(7) == known


def test_reads_go_on_while_segments_are_replaced() -> None:
    appender = log_with(*([(b"%d" % (n % 3), b"%d" % n)] for n in range(12)))
    newest = keyed(rows_of(appender.log))[-3:]

    def read() -> None:
        assert set(newest) <= set(rows_of(appender.log))
        while appender.directory.trash.free_some():
            pass

    assert compact(appender, between=read)
    found = appender.log.find_offset(1_000, appender.log.written_end_offset)
    assert found is not None


def history(random: Random) -> Appender:
    appender = Appender(config=CONFIG)
    for _ in range(random.randint(5, 60)):
        appender.append(
            keyed_batch(
                [
                    (
                        random.choice((None, b"", b"a", b"b" * 40, b"c", b"d")),
                        random.choice((None, b"", random.randbytes(random.choice((3, 300))))),
                    )
                    for _ in range(random.randint(1, 5))
                ],
                producer_id=random.choice((0, 0, 5)),
            ),
            epoch=appender.log.epochs.latest or 1,
        )
    appender.log.flush()
    return appender


def newest_of(rows: list[Row]) -> dict[bytes, Row]:
    return {row[1]: row for row in rows if row[1] is not None and row[2] is not None} | {
        row[1]: (-1, row[1], None) for row in _deleted(rows)
    }


def _deleted(rows: list[Row]) -> list[Row]:
    last = {row[1]: row for row in rows if row[1] is not None}
    return [row for row in last.values() if row[2] is None]


@pytest.mark.sampled
@pytest.mark.parametrize("first_seed", range(0, 100, 25))
def test_any_history_ends_with_the_same_values(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 25):
        random = Random(seed)
        appender = history(random)
        before = rows_of(appender.log)
        wanted = {key: row for key, row in newest_of(before).items() if row[2] is not None}
        unkeyed = [row for row in before if row[1] is None]
        for _ in range(random.randint(1, 4)):
            compact(appender, keys_max=random.choice((1, 3, 1000)))
            if random.random() < 0.5:
                appender = Appender(appender.files, config=CONFIG)
            after = rows_of(appender.log)
            assert set(after) <= set(before), seed
            found = {key: row for key, row in newest_of(after).items() if row[2] is not None}
            assert found == wanted, seed
            assert [row for row in after if row[1] is None] == unkeyed, seed
            middle = random.randint(0, appender.log.written_end_offset)
            assert rows_of(appender.log, middle) == [row for row in after if row[0] >= middle]


@pytest.mark.slow
def test_a_kill_or_power_cut_at_any_step_loses_nothing() -> None:
    for operation in range(400):
        appender = log_with(*([(b"%d" % (n % 3), b"%d" % n), (b"t", None)] for n in range(8)))
        before = rows_of(appender.log)
        files = appender.files
        finished = runs_to_its_end(files, operation, lambda: compact(appender))  # noqa: B023
        for keep in (None, 0.0, 0.5, 1.0):
            copy = files.copy()
            if keep is not None:
                copy.power_loss(Random(operation), keep=keep)
            again = Appender(copy, config=CONFIG)
            assert again.log.failure is None, (operation, keep, again.log.failure)
            after = rows_of(again.log)
            assert set(after) <= set(before), (operation, keep)
            assert newest_of(after).keys() >= {b"0", b"1", b"2"}
            assert {key: row for key, row in newest_of(after).items() if row[2]} == {
                key: row for key, row in newest_of(before).items() if row[2]
            }, (operation, keep)
            compact(again)
            names = again.files.list_directory(again.folder)
            assert not [name for name in names if name.endswith(".tmp")]
        if finished:
            break
    else:
        raise AssertionError("compaction never came to its end")
