"""Topics change while a stopping coordinator still waits for its last writes."""

from tests.simulation.world.plan import Fault, MemberPlan
from tests.simulation.world.scenes import SLOW, link, scene_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

BROKERS = range(3)
COORDINATORS = range(3, 5)
MEMBER = MemberPlan(15_000, 10_000, 0.0, auto_commit=False, is_static=False, by_pattern=True)


def test_a_draining_shard_leaves_new_topics_to_its_next_owner() -> None:
    # The cut keeps a commit in flight, for which the group's coordinator waits when it stops.
    faults = [
        link(2.0, "cut", coordinator, broker, 2.0)
        for coordinator in COORDINATORS
        for broker in BROKERS
    ]
    faults += [Fault(2.8, "stop_coordinator", number, lasts_s=0.5) for number in range(2)]
    faults += [Fault(2.9, "topic_churn")]
    plan = scene_plan(faults, SLOW, coordinators=2, members=(MEMBER,), lasts_s=7.0)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["draining_groups_with_old_topics"]
