"""A broker that distrusts its clock still does so after a restart."""

import errno
import os
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from structlog.testing import capture_logs

from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.node.files.clock_marker import ClockMarker
from millstream_server.node.files.data_folder import DataFolder, DataFolderError
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.manual_clock import ManualClock

YEAR_MS = 365 * 86_400_000


def marker_in(folder):
    return ClockMarker(DataFolder(str(folder), SystemFiles()), SystemFiles())


@asynccontextmanager
async def running(folder, machine):
    """Run like a broker, whose shutdown dates the log directory with the machine's clock."""
    marker = marker_in(folder)
    clock = ClusterClock(machine, marker.load())
    await marker.start(clock)
    (folder / "log").mkdir(exist_ok=True)
    yield clock
    os.utime(folder / "log", (0, machine.wall_ms() / 1000))
    await marker.stop()


async def test_a_jump_is_distrusted_across_restarts_until_the_clock_returns(tmp_path):
    machine = ManualClock()
    right_ms = machine.wall_ms()
    async with running(tmp_path, machine):
        machine.jump_wall(YEAR_MS)
    for step_ms in (0, -YEAR_MS):
        async with running(tmp_path, machine) as clock:
            assert clock.verified_ms() == right_ms
            machine.jump_wall(step_ms)
    assert os.listdir(tmp_path) == ["log"]


@pytest.fixture
async def wrong_machine(tmp_path):
    machine = ManualClock()
    async with running(tmp_path, machine):
        pass
    machine.jump_wall(YEAR_MS)
    return machine


async def test_a_wrong_start_is_marked_before_the_broker_runs(tmp_path, wrong_machine):
    async with running(tmp_path, wrong_machine):
        assert (tmp_path / "clock-distrusted").exists()


async def test_a_failed_write_of_the_marker_is_reported_and_retried(tmp_path, wrong_machine):
    full_disk = patch.object(SystemFiles, "rename", side_effect=OSError(errno.ENOSPC, "full"))
    marker = marker_in(tmp_path)
    with full_disk, capture_logs() as events:
        await marker.start(ClusterClock(wrong_machine, marker.load()))
    await marker.stop()
    assert [event["log_level"] for event in events] == ["warning"]
    assert (tmp_path / "clock-distrusted").exists()


def test_a_corrupt_marker_does_not_accept_the_clock(tmp_path):
    (tmp_path / "clock-distrusted").write_text("17")
    with pytest.raises(DataFolderError, match="check the clock, and then delete the file"):
        marker_in(tmp_path).load()
