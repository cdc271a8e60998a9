"""The sealing plan keeps a log's files few, without rewriting its records often."""

from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.seal_plan import (
    RewriteKind,
    SealPolicy,
    SettledSegment,
    choose_rewrite,
)

MIB = 1024 * 1024
MINUTE_MS = 60_000
DAY_MS = 24 * 60 * MINUTE_MS
CONFIG = LogConfig(segment_bytes=256 * MIB, segment_ms=7 * DAY_MS)
POLICY = SealPolicy()


class PlannedLog:
    """A log that consists only of sizes and times."""

    def __init__(self, config: LogConfig = CONFIG, policy: SealPolicy = POLICY) -> None:
        self.config, self.policy = config, policy
        self.segments: list[SettledSegment] = []
        self.now_ms = self.appended_bytes = self.files_max = 0
        self.rewritten_bytes: Counter[RewriteKind] = Counter()

    def append(self, size: int, during_ms: int) -> None:
        times_ms = self.now_ms, self.now_ms + during_ms
        self.segments.append(SettledSegment(self.appended_bytes, False, size, size, *times_ms))
        self.appended_bytes += size
        self.now_ms += during_ms

    def rewrite(self) -> RewriteKind | None:
        choice = choose_rewrite(self.segments, self.config, self.policy, self.now_ms)
        if choice is None:
            return None
        kind, sources = choice
        first, size = self.segments.index(sources[0]), sum(part.record_bytes for part in sources)
        assert self.segments[first : first + len(sources)] == list(sources)
        times_ms = sources[0].first_append_ms, sources[-1].last_append_ms
        is_sealed = kind is not RewriteKind.UNSEAL
        self.segments[first : first + len(sources)] = [
            SettledSegment(sources[0].base_offset, is_sealed, size, 4000 + size // 7, *times_ms)
        ]
        self.rewritten_bytes[kind] += size
        self.files_max = max(self.files_max, len(self.segments))
        return kind

    def settle(self, after_ms: int = 0) -> list[RewriteKind]:
        self.now_ms += after_ms
        return list(iter(self.rewrite, None))

    @property
    def merges_per_record(self) -> float:
        return self.rewritten_bytes[RewriteKind.MERGE] / self.appended_bytes


def test_a_busy_log_is_merged_once_into_large_files() -> None:
    log, random = PlannedLog(), Random(1)
    for _ in range(400):
        log.append(random.randrange(8 * MIB, 20 * MIB), 1000)
        log.settle()
    log.settle(after_ms=POLICY.quiet_ms)
    assert log.merges_per_record <= 1
    assert all(236 * MIB < part.record_bytes <= 256 * MIB for part in log.segments[:-3])


def test_a_backlog_is_sealed_into_large_files_without_merges() -> None:
    log = PlannedLog()
    for _ in range(128):
        log.append(8 * MIB, 1000)
    assert log.settle() == [RewriteKind.SEAL] * 4


@pytest.mark.parametrize(("size", "files_max"), [(8 * MIB, 44), (3000, 18)])
def test_a_log_that_always_has_a_backlog_is_merged_too(size: int, files_max: int) -> None:
    log = PlannedLog()
    for _ in range(300):
        log.append(size, 1000)
        log.rewrite()
    assert log.files_max <= files_max


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("size_max", [400, 100_000])
def test_a_trickle_of_two_months_ends_in_one_file_per_segment_ms(size_max: int) -> None:
    log, random = PlannedLog(), Random(size_max)
    while log.now_ms < 60 * DAY_MS:
        log.append(random.randrange(200, size_max), 0)
        log.settle(after_ms=15 * MINUTE_MS)
    log.settle(after_ms=CONFIG.segment_ms)
    assert len(log.segments) == 9
    assert log.files_max <= 9 + 16
    assert log.merges_per_record < 7


@pytest.mark.parametrize("seed", range(20))
def test_no_file_exceeds_the_limits_of_retention_for_any_traffic(seed: int) -> None:
    random = Random(seed)
    config = LogConfig(
        segment_bytes=random.choice((4, 256)) * MIB, segment_ms=random.choice((1, 24)) * 3_600_000
    )
    log = PlannedLog(config, SealPolicy(disk_bytes=random.choice((2, 64)) * MIB))
    for _ in range(150):
        log.append(int(2 ** random.uniform(7, 22)), random.randrange(5 * MINUTE_MS))
        if random.random() < 0.8:
            log.settle(after_ms=random.choice((0, MINUTE_MS)))
    log.settle()
    for part in log.segments:
        assert part.is_sealed
        assert part.last_append_ms - part.first_append_ms < config.segment_ms
        assert part.disk_bytes <= min(config.segment_bytes, log.policy.disk_bytes)
    assert log.merges_per_record < 5


def test_deleted_records_are_removed_first_and_indexes_are_refreshed_last() -> None:
    log = PlannedLog()
    log.append(200 * MIB, 1)
    log.append(200 * MIB, 1)
    log.settle()
    first, second = log.segments
    log.segments = [first._replace(needs_trim=True), second._replace(needs_refresh=True)]
    log.append(MIB, 1)
    assert log.settle() == [RewriteKind.TRIM, RewriteKind.SEAL, RewriteKind.REFRESH]


def test_a_log_that_no_longer_seals_still_merges_its_sealed_segments() -> None:
    log = PlannedLog()
    for _ in range(3):
        log.append(MIB, 1)
        log.settle()
    log.policy = replace(POLICY, seals=False)
    log.append(MIB, 1)
    assert log.settle() == [RewriteKind.MERGE]
    assert [part.is_sealed for part in log.segments] == [True, False]
