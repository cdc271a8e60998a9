"""Scenes in which a replica misses tombstones or markers that compaction then removes."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, Plan, ProgramPlan, WriterPlan
from tests.simulation.world.scenes import SLOW, leads, link, scene_plan

_A, _B, _C = range(3)
# So many keys that some are deleted, and never written again.
_KEYED = WriterPlan(0, "all", idempotent=True, pause_s=0.04, bytes_max=3_000, kafka=True, keys=150)
_SDK = ProgramPlan("sdk", 10_000, 15_000, 0.02, work_s=0.4, abort_share=0.5, bytes_max=30_000)


def _plan(faults: Iterable[Fault], writer: WriterPlan = _KEYED, **others: object) -> Plan:
    return scene_plan(faults, writer, kafka=True, compacted=True, **others)


def _without_c(at: float) -> Fault:
    return Fault(at, "reassign", second=_A, amount=0.3)


def _with_c(at: float) -> Fault:
    return Fault(at, "reassign", second=_A, amount=0.8)


def _away_and_back(random: Random) -> list[Fault]:
    """C starts before or after it gets the partition back. In the first case, it may delete its
    old log in time. In the second, it never sees an image without its replica."""
    down = Fault(2.5, "kill", _C, lasts_s=random.choice((4.0, 6.0)))
    return [down, _without_c(2.6), _with_c(random.uniform(7.5, 8.0))]


def _moved_away_and_back(random: Random) -> Plan:
    """A replica is moved away while its broker is down, returns to its old log, and leads."""
    return _plan([*_away_and_back(random), *leads(10.0, _C)])


def _markers_missed(random: Random) -> Plan:
    """The same, but the old log has open transactions."""
    programs = _SDK, replace(_SDK, transactional_id="kafka", kafka=True)
    faults = [*_away_and_back(random), *leads(10.0, _C)]
    return _plan(faults, SLOW, programs=programs, coordinators=2)


def _stale_log_crashes(random: Random) -> Plan:
    """A broker crashes while it replaces its stale log, or while it catches up afterwards. It
    still has that log, because it could not reach the leader to compare it."""
    faults = [Fault(2.5, "kill", _C, lasts_s=3.0), _without_c(2.6), _with_c(7.0)]
    faults += [link(5.0, "cut", _C, broker, 2.3) for broker in (_A, _B)]
    steps = random.randrange(2, 24)
    faults.append(Fault(7.0, "crash_point", _C, steps, random.random(), 0.1))
    return _plan([*faults, *leads(9.5, _C)])


def _leader_changes_in_catch_up(random: Random) -> Plan:
    """A new replica receives values from A, whose compaction is slow, and continues with B, which
    has already removed their tombstones."""
    at = random.uniform(7.0, 7.5)
    faults = [_without_c(0.6), Fault(1.0, "slow_disk", _A, amount=0.6, lasts_s=at + 2), _with_c(at)]
    faults.append(Fault(at + random.uniform(1.3, 1.7), "kill", _A, lasts_s=1.0))
    return _plan(faults, replace(_KEYED, bytes_max=1_000), flush_mode="page_cache")


def _unsynced_tombstones_lost(random: Random) -> Plan:
    """A follower in the ISR syncs so slowly that a power failure takes tombstones from it that the
    other replicas have already removed."""
    at = random.uniform(14.0, 14.5)
    faults = [Fault(8.0, "slow_disk", _C, amount=8.0, lasts_s=at - 8.0)]
    faults.append(Fault(at, "power", _C, lasts_s=0.5))
    return _plan(faults, replace(_KEYED, pause_s=0.08), flush_mode="page_cache")


def _compacted_beyond_new_leader(random: Random) -> Plan:
    """An operator elects a replica that lacks records, after the others have compacted them."""
    at = random.uniform(4.5, 5.0)
    faults = [link(2.0, "cut", _C, broker, at - 1.5) for broker in (_A, _B)]
    faults += [Fault(at, "kill", broker, lasts_s=6.5) for broker in (_B, _A)]
    return _plan([*faults, Fault(at + 5.0, "elect_unclean")])


def moved_away_for_good() -> Plan:
    """A replica is moved away while its broker is down, and does not return."""
    return _plan([Fault(2.5, "kill", _C, lasts_s=4.0), _without_c(2.6)])


DELETION_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (
        _moved_away_and_back,
        _markers_missed,
        _stale_log_crashes,
        _leader_changes_in_catch_up,
        _unsynced_tombstones_lost,
        _compacted_beyond_new_leader,
    )
}
