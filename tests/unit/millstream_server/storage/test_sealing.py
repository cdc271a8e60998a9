"""Sealed segments as members of a log, while the log and its settings change."""

from collections.abc import Callable
from contextlib import suppress
from errno import EACCES, ENOSPC

import pytest
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.sealing.worker.run import run_job
from millstream_server.storage.checkpoints.folder_checkpoints import FolderCheckpoints
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import (
    DiskFullError,
    LogChangedError,
    LogGoneError,
    MalformedAppendError,
    StorageError,
)
from millstream_server.storage.model.follower import take_frames
from millstream_server.storage.model.producers import SequenceDecision
from millstream_server.storage.model.seal_plan import RewriteKind, SealPolicy
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.memory_files import Fault
from tests.fakes.sealed_logs import (
    UNMERGED,
    append_lines,
    parquet_offsets,
    reopened,
    sealed_log,
    stray_files,
)
from tests.fakes.sealing import AT_ONCE, run_plan, seal
from tests.fakes.storage import TOPIC_ID, Appender
from tests.fakes.transactional_logs import committed_rows, marker, replicated, transactional

pytestmark = pytest.mark.slow


def test_sealed_files_replace_the_segment_and_count_as_the_size_of_the_log() -> None:
    appender = Appender()
    append_lines(appender, 500)
    log, files = appender.log, appender.files
    rows, plain_bytes = rows_of(log), log.size_bytes
    identity = FolderCheckpoints(files, appender.path).read_identity
    assert log.sealer.backlog() == (0, plain_bytes, 1_000)
    assert identity().format_version == 1
    assert seal(log) == [RewriteKind.SEAL]
    assert identity().format_version == 5
    assert log.sealer.backlog() == (0, 0, None)
    assert stray_files(appender) == []
    stored = [path for path in files.paths() if path.endswith((".outline", ".parquet", ".search"))]
    assert log.size_bytes == sum(len(files.content(path)) for path in stored) < plain_bytes / 3
    again = reopened(appender).log
    assert again.sealer.sealed_sizes() == (log.record_bytes, log.size_bytes)
    assert rows_of(again) == rows


def test_opening_a_log_reads_no_sealed_file() -> None:
    appender = sealed_log(3)
    appender.files.operations.clear()
    reopened(appender)
    read = {path for operation, path in appender.files.operations if operation == "read"}
    assert not read & {path for part in appender.log.segments.all[:-1] for path in part.paths}


def test_only_stable_records_are_sealed() -> None:
    appender = Appender()
    appender.append(transactional([(b"k", b"aborted")], 7))
    append_lines(appender, 1)
    assert seal(appender.log) == []
    appender.append(marker(7, 1, committed=False))
    assert seal(appender.log, high_watermark=2) == []
    assert seal(appender.log) == [RewriteKind.SEAL]
    assert parquet_offsets(appender) == [1, 2]


def test_a_new_replica_detects_duplicates_of_merged_batches() -> None:
    appender = Appender()
    early = keyed_batch([(None, b"early")], producer_id=8)
    batches = [keyed_batch([(None, b"line")], producer_id=7, base_sequence=n) for n in range(24)]
    for number, batch in enumerate([batches[0], early, *batches[1:]]):
        appender.append(batch)
        if number % 3 == 0:
            seal(appender.log)
    verdicts = replicated(appender).log.check_producers(
        [batch.header for batch in (early, *batches[-5:])], 0
    )
    assert {verdict.decision for verdict in verdicts} == {SequenceDecision.DUPLICATE_HIT}


def test_a_follower_rejects_an_outline() -> None:
    appender = sealed_log(1)
    outline = appender.files.content(appender.log.segments.all[0].store.path)
    with pytest.raises(MalformedAppendError, match="placeholder"):
        take_frames(outline, 0, None)


def test_an_unchanged_log_is_planned_again_only_when_a_merge_may_be_due() -> None:
    log, policy = sealed_log(4).log, SealPolicy(small_bytes=1, quiet_ms=500)
    assert log.sealer.may_have_work(policy, 1_100, 40)
    assert log.sealer.plan(policy, 1_100, 40) is None
    assert not log.sealer.may_have_work(policy, 1_499, 40)
    assert log.sealer.may_have_work(policy, 1_500, 40)
    assert seal(log, policy, now_ms=1_500) == [RewriteKind.MERGE]
    assert not log.sealer.may_have_work(policy, 10**8, 40)
    log.sealer.request_refresh(3)
    assert log.sealer.may_have_work(policy, 1_500, 40)
    assert seal(log, policy, now_ms=1_500) == [RewriteKind.REFRESH]


def test_a_newer_parser_refreshes_the_newest_segment_first() -> None:
    log = sealed_log(2).log
    version = log.segments.all[0].load_rows().parser_version
    assert log.sealer.plan(replace(UNMERGED, parser_version=version), 10_000, 20) is None
    plan = log.sealer.plan(replace(UNMERGED, parser_version=version + 1), 10_000, 20)
    assert (plan.kind, plan.segments) == (RewriteKind.REFRESH, (log.segments.all[1],))


@pytest.mark.parametrize("offset", [1, 2, 5, 13])
def test_deleted_records_leave_the_files_once_even_if_sealing_is_off(offset: int) -> None:
    appender, policy = sealed_log(2), replace(UNMERGED, seals=False)
    rows = rows_of(appender.log)
    appender.log.delete_before(offset)
    appender = reopened(appender)
    assert seal(appender.log, policy) == [RewriteKind.TRIM]
    assert parquet_offsets(appender) == list(range(offset, 20))
    appender = reopened(appender)
    assert seal(appender.log, policy) == []
    assert rows_of(appender.log) == rows[offset:]


def test_deleted_aborted_records_leave_the_outline() -> None:
    appender = Appender()
    appender.append(transactional([(b"k", b"secret")], 7), marker(7, 1, committed=False))
    append_lines(appender, 1)
    seal(appender.log)
    appender.log.delete_before(1)
    assert seal(appender.log) == [RewriteKind.TRIM]
    assert stray_files(appender) == []
    assert not any(b"secret" in appender.files.content(path) for path in appender.files.paths())


def test_trims_of_one_log_are_spaced_out() -> None:
    log, policy = sealed_log(1).log, SealPolicy(quiet_ms=500)
    log.delete_before(1)
    assert seal(log, policy, now_ms=5_000) == [RewriteKind.TRIM]
    log.delete_before(2)
    assert seal(log, policy, now_ms=5_499) == []
    assert log.sealer.may_have_work(policy, 5_500, 10)
    assert seal(log, policy, now_ms=5_500) == [RewriteKind.TRIM]


# Each segment has a batch of two records, and a merged batch of eight.
@pytest.mark.parametrize(
    ("offset", "end"), [(0, 0), (10, 10), (11, 10), (12, 12), (16, 12), (30, 30)]
)
@pytest.mark.parametrize("restarts", [False, True])
def test_truncated_rows_never_return(offset: int, end: int, restarts: bool) -> None:
    appender = sealed_log(3)
    append_lines(appender, 1)
    rows = [*rows_of(appender.log)[:end], (end, None, b"new")]
    assert appender.log.truncate_to(offset) == end
    appender.append(keyed_batch([(None, b"new")]), epoch=2)
    if restarts:
        appender = reopened(appender)
    assert rows_of(appender.log) == rows
    seal(appender.log)
    assert rows_of(appender.log) == rows
    assert parquet_offsets(appender) == list(range(end + 1))
    assert stray_files(appender) == []


@pytest.mark.parametrize("committed", [False, True])
def test_truncating_a_marker_also_removes_its_sealed_records(committed: bool) -> None:
    """After an unclean election, the new leader may end the transaction differently."""
    appender = Appender()
    append_lines(appender, 1)
    appender.append(transactional([(b"k", b"v")], 7))
    appender.log.sealer.roll()
    appender.append(marker(7, 1, committed=committed))
    appender.append(transactional([(b"k", b"open")], 8))
    append_lines(appender, 1)
    assert seal(appender.log, roll=False) == [RewriteKind.SEAL]
    assert appender.log.truncate_to(5) == 5
    assert appender.log.truncate_to(3) == 2
    assert [row[0] for row in committed_rows(appender.log)] == [0, 1]


def test_a_sealed_log_can_be_compacted_and_sealed_again() -> None:
    appender = sealed_log(3)
    log, rows = appender.log, rows_of(appender.log)
    log.configure(LogConfig(compacted=True, retention_ms=None))
    assert not compact(appender)
    assert seal(log) == [RewriteKind.UNSEAL] * 3
    assert rows_of(log) == rows
    assert compact(appender)
    newest = sorted({row[1]: row for row in rows}.values())
    assert rows_of(log) == newest
    log.configure(appender.config)
    assert seal(log) == [RewriteKind.SEAL]
    assert stray_files(appender) == []
    assert rows_of(reopened(appender).log) == newest


def truncate_and_refill(appender: Appender) -> None:
    appender.log.truncate_to(32)
    appender.append(keyed_batch([(None, b"new")] * 8), epoch=2)
    appender.log.sealer.roll()


def recreate(appender: Appender, *, damaged: bool) -> None:
    appender.directory.set_aside_log(TOPIC_ID, 0, damaged=damaged)
    appender.append(keyed_batch([(None, b"new")] * 10))
    appender.log.sealer.roll()


CHANGES: dict[str, Callable[[Appender], object]] = {
    "delete some": lambda appender: appender.log.delete_before(15),
    "expire all": lambda appender: appender.log.retain(Timeline(10**12), 40),
    "truncate": truncate_and_refill,
    "restart": lambda appender: appender.log.restart(99),
    "recreate": lambda appender: recreate(appender, damaged=False),
    "repair": lambda appender: recreate(appender, damaged=True),
}


@pytest.mark.parametrize("moment", range(3))
@pytest.mark.parametrize("policy", [UNMERGED, SealPolicy(seals=False)], ids=["merge", "seal"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_rewrite_is_dropped_if_its_sources_change(
    change: str, policy: SealPolicy, moment: int
) -> None:
    appender = sealed_log(4, policy)
    log, moments, expected = appender.log, iter(range(3)), []

    def between() -> None:
        if next(moments) == moment:
            CHANGES[change](appender)
            expected.extend(rows_of(appender.log))

    with suppress(LogChangedError, LogGoneError):
        assert not run_plan(log, log.sealer.plan(AT_ONCE, 10_000, 40), between)
    assert rows_of(appender.log) == expected
    assert stray_files(appender) == []
    assert rows_of(reopened(appender).log) == expected


def test_a_discarded_rewrite_is_not_swapped_in() -> None:
    appender = sealed_log(4)
    sealer = appender.log.sealer
    rewrite = sealer.begin(sealer.plan(AT_ONCE, 10_000, 40))
    replacement = sealer.finish(rewrite, run_job(rewrite.job, appender.files))
    sealer.discard(rewrite.temporary_paths)
    assert not appender.log.replace_segments(replacement)
    assert len(rows_of(appender.log)) == 40


def test_the_worker_of_a_killed_broker_cannot_disturb_the_next_one() -> None:
    appender = sealed_log(4)
    rows, sealer = rows_of(appender.log), appender.log.sealer
    stale = sealer.begin(sealer.plan(AT_ONCE, 10_000, 40))
    appender = reopened(appender)
    log, erasing = appender.log, replace(stale.job, start_offset=40)
    plan = log.sealer.plan(AT_ONCE, 10_000, 40)
    assert run_plan(log, plan, lambda: run_job(erasing, appender.files))
    assert rows_of(log) == rows
    append_lines(appender, 1)
    seal(log)
    assert stray_files(appender) == []


def test_an_incomplete_outline_is_not_swapped_in() -> None:
    appender = sealed_log(4)
    sealer = appender.log.sealer
    rewrite = sealer.begin(sealer.plan(AT_ONCE, 10_000, 40))
    for sources in (rewrite.job.sources[1:], rewrite.job.sources[:-1]):
        result = run_job(replace(rewrite.job, sources=sources), appender.files)
        with pytest.raises(StorageError, match="lacks some offsets"):
            sealer.finish(rewrite, result)
    assert appender.log.failure is None


@pytest.mark.parametrize("suffix", ["parquet", "search", "outline"])
@pytest.mark.parametrize("operation", ["write", "rename"])
@pytest.mark.parametrize("error", [ENOSPC, EACCES])
def test_a_rewrite_that_cannot_write_leaves_nothing_and_can_be_retried(
    error: int, operation: str, suffix: str
) -> None:
    appender = Appender()
    append_lines(appender, 5)
    rows = rows_of(appender.log)
    appender.files.faults.append(Fault(operation, f"*.{suffix}.tmp", error, times=1))
    with pytest.raises(DiskFullError if error == ENOSPC else StorageError):
        seal(appender.log)
    assert stray_files(appender) == []
    assert seal(appender.log) == [RewriteKind.SEAL]
    assert rows_of(appender.log) == rows
