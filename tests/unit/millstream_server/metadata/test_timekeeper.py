"""The controller derives the cluster's time from heartbeats, and a node follows it."""

import asyncio
from types import SimpleNamespace

import pytest

from millstream_metadata.clock.timeline import unexplained_ms
from millstream_metadata.decisions.version import own_report
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.clock.health import clock_findings
from tests.fakes.controller_bench import ControllerBench
from tests.fakes.manual_clock import ManualClock

MINUTE_MS = 60_000
DAY_MS = 86_400_000
YEAR_MS = 365 * DAY_MS


class Nodes:
    """A controller, and the brokers 2, 3 and 4 with their own clocks."""

    def __init__(self):
        self.bench = ControllerBench(voters=((1, "127.0.0.1:1"),))
        self.clocks = {node_id: ClusterClock(ManualClock()) for node_id in (2, 3, 4)}
        self.streams = {}

    @property
    def state(self):
        return self.bench.controller.image.clock

    async def register(self):
        await self.bench.active()
        for node_id in self.clocks:
            self.streams[node_id], _ = await self.bench.register(
                node_id, metadata_versions=own_report(0)
            )

    async def beat(self, node_id, report=None):
        clock, controller = self.clocks[node_id], self.bench.controller
        ack = await self.bench.beat(
            self.streams[node_id], controller.image.version, clock=report or clock.report()
        )
        clock.image_changed(SimpleNamespace(image=controller.image))
        if ack.HasField("clock"):
            clock.synchronize(ack.clock)

    def advance(self, milliseconds):
        for machine in (self.bench.clock, *(clock.machine for clock in self.clocks.values())):
            machine.advance(milliseconds)

    async def jump(self, node_ids, step_ms=YEAR_MS):
        """Step the wall clocks of some brokers, and let them report it."""
        for node_id in node_ids:
            self.clocks[node_id].machine.jump_wall(step_ms)
            await self.beat(node_id)

    async def reelect(self):
        self.bench.consensus.depose()
        self.bench.consensus.lead()
        await self.register()

    async def fence(self, node_ids):
        """Let the sessions of some brokers expire."""
        while not all(map(self.bench.fenced, node_ids)):
            self.advance(100)
            for node_id in self.clocks.keys() - node_ids:
                await self.beat(node_id)
            await self.bench.liveness.fence_expired()


@pytest.fixture
async def upgraded():
    """A cluster that can store the time, and has not done so yet."""
    nodes = Nodes()
    await nodes.bench.consensus.start()
    await nodes.register()
    yield nodes
    await nodes.bench.app.stop()


@pytest.fixture
async def nodes(upgraded):
    for node_id in (2, 3, 4) * 2:
        await upgraded.beat(node_id)
    return upgraded


@pytest.mark.parametrize(("downtimes_years", "gap_years"), [((2, 1, 3), 1), ((2, 0, 3), 0)])
async def test_the_first_stored_time_is_compared_with_the_last_active_broker(
    upgraded, downtimes_years, gap_years
):
    for node_id, years in enumerate(downtimes_years, 2):
        machine = ManualClock()
        upgraded.clocks[node_id] = ClusterClock(machine, machine.wall_ms() - years * YEAR_MS)
        await upgraded.bench.beat(
            upgraded.streams[node_id], upgraded.bench.controller.image.version
        )
    for node_id in upgraded.clocks:
        await upgraded.beat(node_id)
    assert upgraded.state.wall_ms == upgraded.bench.clock.wall_ms()
    assert unexplained_ms(upgraded.state.jumps) == gap_years * YEAR_MS


async def test_a_node_that_starts_with_a_wrong_clock_uses_the_clusters_and_is_named(nodes):
    clock = nodes.clocks[2] = ClusterClock(ManualClock(wall_ms=0))
    assert clock.timeline().is_stale
    await nodes.beat(2)
    assert clock.wall_ms() == nodes.bench.clock.wall_ms()
    await nodes.beat(2)
    (finding,) = clock_findings(nodes.state, clock.wall_ms())
    assert "node 2 is 54 years behind" in finding.text


async def test_heartbeats_that_were_in_flight_during_a_sleep_show_no_jump(nodes):
    reports = {node_id: clock.report() for node_id, clock in nodes.clocks.items()}
    nodes.advance(YEAR_MS)
    for node_id, report in reports.items():
        await nodes.beat(node_id, report)
    assert not list(clock_findings(nodes.state, 0))


async def test_a_new_controller_waits_for_a_running_node_before_it_stores_a_gap(nodes):
    nodes.advance(9 * MINUTE_MS)
    nodes.bench.clock.boot_id = "another machine"
    await nodes.reelect()
    nodes.clocks[2] = ClusterClock(nodes.clocks[2].machine)
    await asyncio.gather(nodes.beat(2), nodes.beat(3))
    assert (nodes.state.jumps, nodes.state.wall_ms) == ((), nodes.bench.clock.wall_ms())


async def test_the_brokers_outvote_the_clock_of_the_controller(nodes):
    nodes.bench.clock.jump_wall(YEAR_MS)
    for node_id in nodes.clocks:
        await nodes.beat(node_id)
    assert (nodes.state.jumps, nodes.state.wrong_clocks_ms) == ((), {1: YEAR_MS})


async def test_the_time_jumps_only_with_more_than_half_of_the_clocks(nodes):
    await nodes.jump([2, 3])
    assert (nodes.state.jumps, nodes.state.wrong_clocks_ms.keys()) == ((), {2, 3})
    await nodes.jump([4])
    assert unexplained_ms(nodes.state.jumps) == YEAR_MS
    assert nodes.state.wrong_clocks_ms == {1: -YEAR_MS}


async def test_running_nodes_outvote_wrong_clocks_before_they_report_to_a_new_controller(nodes):
    await nodes.reelect()
    nodes.bench.clock.jump_wall(YEAR_MS)
    await nodes.jump([2])
    assert nodes.state.jumps == ()


async def test_the_clocks_of_fenced_nodes_have_no_vote(nodes):
    await nodes.jump([2, 3])
    await nodes.fence([2, 3])
    await nodes.jump([4])
    assert nodes.state.jumps == ()


async def test_the_reports_from_an_earlier_term_of_the_controller_have_no_vote(nodes):
    await nodes.jump([2, 3])
    await nodes.reelect()
    await nodes.jump([4])
    assert nodes.state.jumps == ()


async def test_the_clock_that_a_node_had_before_its_restart_has_no_vote(nodes):
    await nodes.jump([2, 3])
    nodes.clocks[2] = ClusterClock(ManualClock())
    await nodes.beat(2)
    await nodes.jump([4])
    assert nodes.state.jumps == ()


async def test_the_first_node_after_a_downtime_cannot_verify_it_without_the_others(nodes):
    await nodes.fence([2, 3, 4])
    nodes.bench.clock.boot_id = "after a reboot"
    await nodes.reelect()
    nodes.bench.clock.jump_wall(DAY_MS)
    nodes.clocks[2] = ClusterClock(nodes.clocks[2].machine)
    await nodes.jump([2], DAY_MS)
    assert unexplained_ms(nodes.state.jumps) >= DAY_MS
