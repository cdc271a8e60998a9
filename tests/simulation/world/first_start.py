"""The first start of a cluster, in which a voter may be late, and another may crash."""

from tests.simulation.world.checks import Violation
from tests.simulation.world.plan import Plan
from tests.simulation.world.world import World

# Longer than a session's timeout, and than the deadline of any call to the controller.
_LATE_S_MAX = 40.0
# The first election takes up to a second, so the crash may come before or after it.
_CRASH_S_MAX = 0.6
_DOWN_S_MAX = 3.0


def start_cluster(world: World, plan: Plan) -> None:
    """Start every node. Raises Violation if a leader is elected before the last voter starts."""
    if not plan.has_late_voter:
        world.boot_all()
        return
    random = world.part_random("first-start")
    late = random.choice(world.metadata)
    for machine in world.machines:
        if machine is not late:
            machine.boot()
    world.run_for(random.uniform(1.0, _LATE_S_MAX))
    if world.quorum.term:
        raise Violation("early-election", f"a leader was elected before {late.host} had started")
    late.boot()
    world.run_for(random.uniform(0.0, _CRASH_S_MAX))
    world.count("late_voters")
    if not world.quorum.term:
        world.count("crashes_before_first_election")
    crashed = random.choice(world.metadata)
    crashed.kill()
    world.run_for(random.uniform(0.0, _DOWN_S_MAX))
    crashed.boot()
