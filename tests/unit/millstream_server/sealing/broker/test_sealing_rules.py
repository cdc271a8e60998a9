"""When a log is rolled for sealing, which rewrite runs next, and when sealing counts as stuck."""

import pytest

from millstream_server.sealing.broker.backlog import SealBacklog
from millstream_server.sealing.broker.rules import RewriteBackoffs, RewriteQueue, TailWatcher
from millstream_server.storage.model.seal_plan import RewriteKind

MIB, MINUTE_MS = 1024 * 1024, 60_000


@pytest.mark.parametrize(
    ("first_bytes", "bytes_per_s", "rolled_s"),
    [(MIB, MIB, 7), (MIB, 0, 15), (MIB, 100, 300), (100, 0, 300), (0, 0, None)],
)
def test_a_tail_is_rolled_when_it_is_large_quiet_or_old(
    first_bytes: int, bytes_per_s: int, rolled_s: int | None
) -> None:
    tail = TailWatcher()
    tail.observe(0, 100, -10 * MINUTE_MS)  # an earlier segment

    def is_due(second: int) -> bool:
        tail.observe(1, first_bytes + bytes_per_s * second, second * 1000)
        return tail.is_due(8 * MIB, 5 * MINUTE_MS, second * 1000)

    assert next(filter(is_due, range(400)), None) == rolled_s


def test_rewrites_run_by_urgency_and_then_by_arrival() -> None:
    queue = RewriteQueue()
    for partition, kind in enumerate(("MERGE", "SEAL", "SEAL", "MERGE")):
        queue.put((b"", partition), RewriteKind[kind])
    queue.put((b"", 1), RewriteKind.SEAL)
    queue.put((b"", 3), RewriteKind.TRIM)
    assert [queue.take()[1] for _ in range(len(queue))] == [3, 1, 2, 0]


def test_constant_sealing_does_not_starve_a_merge() -> None:
    queue, taken = RewriteQueue(), []
    queue.put((b"quiet", 0), RewriteKind.MERGE)
    for _ in range(10):
        queue.put((b"busy", 0), RewriteKind.SEAL)
        taken.append(queue.take())
    assert (b"quiet", 0) in taken[1:]


def test_each_kind_of_rewrite_backs_off_up_to_a_limit() -> None:
    failures = RewriteBackoffs()
    delays = [failures.add(RewriteKind.MERGE, "no space", 1, 0) for _ in range(8)]
    assert delays == [1, 2, 4, 8, 16, 32, 64, 64]
    assert [kind for kind in RewriteKind if failures.delays(kind, 63)] == [RewriteKind.MERGE]
    failures.clear_due(63)
    assert failures.persistent_reason == "no space"
    failures.clear_due(64)
    assert not failures


@pytest.mark.parametrize(
    ("age_minutes", "growth", "is_stuck"), [(4, 1, False), (9000, -1, False), (30, 0, True)]
)
def test_only_an_overdue_backlog_that_does_not_shrink_is_stuck(
    age_minutes: int, growth: int, is_stuck: bool
) -> None:
    backlog = SealBacklog(5 * MINUTE_MS)
    for minute in range(40):
        backlog.update(MIB + growth * minute, age_minutes * MINUTE_MS, "", minute * MINUTE_MS)
    assert bool(backlog.stuck_reason) == is_stuck
    backlog.update(0, 0, "", 40 * MINUTE_MS)
    assert not backlog.stuck_reason
