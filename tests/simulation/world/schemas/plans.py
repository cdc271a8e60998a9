"""Schedules in which clients register schemas, or records have them."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, Plan
from tests.simulation.world.scenes import SLOW, scene_plan


def with_schemas(plan: Plan) -> Plan:
    """The same schedule with registrations from its start to its end."""
    registrations = Fault(0.0, "register_schemas", lasts_s=plan.lasts_s)
    return replace(plan, faults=(registrations, *plan.faults))


def with_events(plan: Plan) -> Plan:
    """The same schedule with framed Avro among its records. One schema is imported only after the
    first of its records have been sealed."""
    delay_s = Random(f"{plan.seed}/events").uniform(1.5, plan.lasts_s / 2 + 1.5)
    imports = Fault(0.0, "import_schemas", lasts_s=delay_s)
    return replace(plan, faults=(imports, *plan.faults))


def _schemas_during_failovers(random: Random) -> Plan:
    """Controllers are deposed and killed, some commits lose their outcome, and brokers restart."""
    faults = [Fault(at + random.random(), "step_down") for at in (1, 5)]
    faults += [
        Fault(random.uniform(1, 7), kind, random.randrange(3), lasts_s=random.uniform(0.3, 2))
        for kind in ("kill_metadata", "kill_metadata", "kill", "pause")
    ]
    plan = scene_plan(faults, SLOW, voters=3, voter_lag_s=0.5, lose_outcome=0.02, lose_entry=0.02)
    return with_schemas(plan)


SCHEMA_SCENES: dict[str, Callable[[Random], Plan]] = {
    "schemas-during-failovers": _schemas_during_failovers
}
