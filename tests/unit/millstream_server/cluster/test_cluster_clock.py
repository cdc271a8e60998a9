"""A node checks its own clock until the cluster stores the time."""

import sys
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from millstream_metadata.clock.decisions import RUNNING_PROBATION_MS
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import TOLERANCE_MS
from millstream_protocol.v1.clock_pb2 import ClockReading
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from tests.fakes.manual_clock import ManualClock

DAY_MS = 86_400_000


def started(downtime_days=0):
    machine = ManualClock()
    clock = ClusterClock(machine, machine.wall_ms() - downtime_days * DAY_MS)
    clock.informed_until_ms = sys.maxsize
    return clock


def pass_probation(clock):
    clock.report()
    clock.machine.advance(RUNNING_PROBATION_MS)
    clock.report()


def test_a_jump_ahead_pauses_expiry_at_once_and_until_the_clock_returns():
    clock = started()
    clock.machine.jump_wall(365 * DAY_MS)
    assert clock.timeline().is_stale
    with capture_logs() as events:
        pass_probation(clock)
    assert [event["ahead_ms"] for event in events] == [365 * DAY_MS]
    assert clock.timeline().is_stale
    clock.machine.jump_wall(-365 * DAY_MS)
    assert not clock.timeline().is_stale


def test_pauses_count_as_real_after_the_probation_but_cannot_add_up():
    clock = started()
    for stays_stale in (False, True):
        clock.machine.jump_wall(3 * DAY_MS)
        assert clock.timeline().is_stale
        pass_probation(clock)
        assert clock.timeline().is_stale == stays_stale


@pytest.mark.parametrize(("downtime_days", "is_stale"), [(-365, False), (4, False), (5, True)])
def test_only_a_downtime_beyond_the_allowance_pauses_expiry(downtime_days, is_stale):
    assert started(downtime_days).timeline().is_stale == is_stale


@pytest.mark.parametrize("error_days", [365, -365])
def test_expiry_resumes_when_the_wrong_clock_of_a_start_is_corrected(error_days):
    clock = started(downtime_days=1 + error_days)
    clock.machine.jump_wall(-error_days * DAY_MS)
    pass_probation(clock)
    assert not clock.timeline().is_stale


@pytest.mark.parametrize("sign", [1, -1])
def test_the_time_is_estimated_once_the_machine_disagrees_with_the_cluster(sign):
    clock = started()
    right_ms = clock.wall_ms()
    clock.image_changed(SimpleNamespace(image=SimpleNamespace(clock=ClockState(boot_id="boot"))))
    clock.synchronize(ClockReading(steady_ms=right_ms))
    clock.machine.jump_wall(sign * TOLERANCE_MS)
    assert not clock.timeline().is_provisional
    clock.machine.jump_wall(sign)
    now = clock.timeline()
    assert (now.wall_ms, now.is_estimated, now.is_provisional) == (right_ms, True, True)
