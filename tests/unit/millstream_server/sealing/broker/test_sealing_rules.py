"""When a log is rolled for sealing, which rewrite runs next, and how many run at once."""

import pytest

from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.sealing.broker.rules import (
    RewriteBackoffs,
    RewriteQueue,
    TailWatcher,
    worker_limit,
)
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
    ("processors", "memory_mib", "receives_records", "has_ample_space", "limit"),
    [
        (16, 8192, True, True, (4, "raise log.seal.workers")),
        (5, 8192, True, True, (4, "raise log.seal.workers and add processors")),
        (2, 8192, False, True, (2, "add processors")),
        (2, 8192, True, True, (1, "add processors")),
        (1, 8192, True, True, (1, "add processors")),
        (16, 2048, True, True, (2, "add memory")),
        (16, 512, True, True, (1, "add memory")),
        (16, 8192, True, False, (1, "free disk space")),
    ],
)
def test_the_scarcest_resource_limits_the_sealing_workers(
    processors, memory_mib, receives_records, has_ample_space, limit
) -> None:
    config = BrokerConfig(processors=processors, memory_bytes=memory_mib * MIB)
    found = worker_limit(config, receives_records=receives_records, has_ample_space=has_ample_space)
    assert found == limit
