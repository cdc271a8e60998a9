"""Brokers and coordinators meet a quorum that has begun a new history with empty disks."""

from functools import partial

import pytest

from tests.simulation.world import schedule
from tests.simulation.world.group_plan import draw_group_plan
from tests.simulation.world.quorum import Quorum
from tests.simulation.world.world import World, simulation


def log_files(world: World) -> dict[tuple[str, str], int]:
    return {
        (broker.host, path): broker.disk.durable_size(path)
        for broker in world.brokers
        for path in broker.disk.paths()
        if path.endswith(".log")
    }


def start_metadata_nodes(world: World, quorum: Quorum) -> None:
    for machine in world.metadata:
        machine.kill()
    world.quorum = quorum
    world.decisions = type(world.decisions)()
    for machine in world.metadata:
        machine.boot()


@pytest.mark.parametrize("seed", range(20, 25))
def test_nodes_stop_at_another_history_and_serve_again_when_the_old_disks_return(seed):
    plan = draw_group_plan(seed, faults=False)
    with simulation(partial(schedule._new_world, plan)) as world:
        assert schedule._Schedule(world, plan).run().violations == []
        world.loop.after_event = lambda _: None
        nodes, old, before = [*world.brokers, *world.coordinators], world.quorum, log_files(world)
        topics = world.decisions.newest.topics.keys()
        new = Quorum(world.loop, world.network, world.part_random("new"), old.voter_ids, old.faults)
        new.history_id = old.history_id + 1

        start_metadata_nodes(world, new)
        world.run_for(30)
        assert all("belongs to history 1" in node.stopped_because for node in nodes)
        for node in nodes:
            node.boot()
        world.run_for(30)
        assert all("history 2" in str(broker.view._session.refusal) for broker in world.brokers)
        assert not world.decisions.newest.nodes
        after = log_files(world)
        assert all(after[place] >= size for place, size in before.items())

        start_metadata_nodes(world, old)
        world.run_for(30)
        assert all(broker.serves for broker in world.brokers)
        assert all(broker.view.image.topics.keys() == topics for broker in world.brokers)
