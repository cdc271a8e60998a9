"""A round adapts to a slow cluster and to an unreliable archive, and reports its retries."""

from types import SimpleNamespace

import pytest

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import continuous_backup_service_pb2 as pb
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.backup.broker.continuous.leader_calls import LeaderCalls
from millstream_server.backup.broker.continuous.store_retries import StoreRetries
from millstream_server.backup.broker.rules.time_limits import AdaptiveLimit
from millstream_server.backup.rounds.round import BackupRound, CopyTask
from millstream_server.storage.model.log_key import LogKey
from tests.fakes.manual_clock import ManualClock


def test_a_time_limit_grows_at_once_and_shrinks_slowly_within_its_bounds():
    limit = AdaptiveLimit(3_000, 12_000)
    limits_ms = []
    for duration_ms in (1_500, 2_000, 10, 10, 60_000):
        limit.note(duration_ms)
        limits_ms.append(limit.ms)
    assert limits_ms == [3_000, 4_000, 3_200, 3_000, 12_000]


class Step:
    """Takes a second, and fails in its first calls."""

    def __init__(self, clock, failures, cause=StoreErrorCause.UNREACHABLE):
        self._clock = clock
        self._failures = failures
        self._cause = cause
        self.calls = 0

    async def __call__(self):
        self._clock.advance(1_000)
        self.calls += 1
        if self.calls <= self._failures:
            raise StoreError(self._cause, "injected")
        return self.calls


async def test_steps_are_retried_until_none_succeeds_for_a_while():
    clock = ManualClock()
    retries = StoreRetries(clock)
    assert [await retries.run(Step(clock, failures=2)) for _ in range(2)] == [3, 3]
    in_outage = [Step(clock, failures=99), Step(clock, failures=99)]
    for step in in_outage:
        with pytest.raises(StoreError):
            await retries.run(step)
    assert [step.calls for step in in_outage] == [3, 1]


async def test_a_denied_request_is_not_retried():
    clock = ManualClock()
    with pytest.raises(StoreError):
        await StoreRetries(clock).run(Step(clock, failures=1, cause=StoreErrorCause.DENIED))


async def test_a_round_reports_a_failed_attempt_before_it_retries():
    reported = []

    class FailingCuts:
        async def take(self, *, is_final):
            raise ServiceError(Reason.UNSUPPORTED if reported else Reason.UNAVAILABLE, "no cut")

    backup_round = BackupRound(
        FailingCuts(), None, None, sequence=1, retention_ms=0, on_retry=reported.append
    )
    with pytest.raises(ServiceError):
        await backup_round.run()
    assert reported == ["no cut"]


@pytest.mark.parametrize(
    ("resets", "result"), [(1, "the leader's result"), (2, "the copy failed on broker 2: reset")]
)
async def test_a_copy_survives_one_broken_connection_to_its_leader(resets, result):
    errors = [ServiceError(Reason.UNAVAILABLE, "reset")] * resets

    async def copy_partitions(request, **options):
        if errors:
            raise errors.pop()
        return pb.CopyPartitionsResponse(results=[b'"the leader\'s result"'])

    stub = SimpleNamespace(CopyPartitions=copy_partitions)
    peers = SimpleNamespace(continuous_backup_stub=lambda image, node_id: stub)
    context = SimpleNamespace(node_id=1, cluster=SimpleNamespace(image=None))
    task = CopyTask(LogKey(bytes(16), 0), "logs", None, leader_id=2)
    results = await LeaderCalls(context, peers, None).copy(pb.CopyPartitionsRequest(), [task])
    assert results == {task.key: result}
