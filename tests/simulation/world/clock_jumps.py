"""Schedules in which wall clocks jump by far more than any retention, so nothing may expire."""

from dataclasses import replace
from random import Random

from tests.simulation.world.nodes import Machine
from tests.simulation.world.plan import Fault, Plan
from tests.simulation.world.world import World

_DAY_MS = 86_400_000
# A machine without a battery starts in 1970.
_ERRORS_DAYS = (365, -365, 30, -30, 3650, -56 * 365)
_ALL = 1.0
_RESTARTS = ("kill_all", "power_all")
# A new cluster has no stored time with which it could compare its first clock.
_FIRST_S = 2.0


def with_clock_jumps(plan: Plan) -> Plan:
    """The same schedule with wrong clocks on some or all nodes, also while all nodes are down. In
    a third of the schedules, the clocks stay a year ahead."""
    random = Random(f"{plan.seed}/clocks")
    end_s = max(plan.lasts_s, _FIRST_S + 1)
    times = [random.uniform(_FIRST_S, end_s) for _ in range(3)]
    times += [fault.at for fault in plan.faults if fault.kind in _RESTARTS and fault.at > _FIRST_S]
    faults = [
        Fault(
            at,
            "wrong_clocks",
            random.randrange(60),
            random.randrange(60),
            amount=random.choice((0.1, 0.6, _ALL, _ALL)),
            lasts_s=random.uniform(1.5, 5),
        )
        for at in times
    ]
    if plan.seed % 3 == 0:
        faults.append(Fault(end_s, "wrong_clocks", amount=_ALL))
    ordered = sorted((*plan.faults, *faults), key=lambda fault: fault.at)
    return replace(plan, faults=tuple(ordered))


class ClockFaults:
    """Sets the wall clocks of nodes. The clients keep the right time."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._latest: dict[Machine, Fault] = {}

    def wrong_clocks(self, fault: Fault) -> str:
        """A share of the machines gets a wrong time. Without a duration, they keep it."""
        machines = self._world.machines
        count = max(1, round(fault.amount * len(machines)))
        chosen = Random(fault.second).sample(machines, count)
        days = _ERRORS_DAYS[fault.first % len(_ERRORS_DAYS)]
        for machine in chosen:
            self._latest[machine] = fault
            _set_error(machine, days * _DAY_MS)
            if fault.lasts_s:
                self._world.loop.call_in(fault.lasts_s, self._correct, machine, fault)
        hosts = ", ".join(sorted(machine.host for machine in chosen))
        return f"the wall clocks of {hosts} are wrong by {days} days"

    def _correct(self, machine: Machine, fault: Fault) -> None:
        if self._latest[machine] is fault:
            _set_error(machine, 0)


def _set_error(machine: Machine, error_ms: int) -> None:
    if machine.process is not None:
        machine.process.wall_offset_ms += error_ms - machine.wall_error_ms
    machine.wall_error_ms = error_ms
