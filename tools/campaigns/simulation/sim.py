"""``make sim``: runs seeded fault schedules on a simulated cluster, and checks the invariants.

Variables, in addition to those of ``simulated.py``:

- SEEDS: the number of schedules.
- REPLICAS: the topics' replication factor. By default, each seed chooses 1 or 3.
- FAULTS=0: runs the schedules without faults.
- SCHEDULES: runs only ``groups``, ``kafka``, ``kafka-groups``, ``transactions``, ``sealing``,
  ``copies``, ``archive``, ``backups``, ``clones``, ``policies``, ``queues``, ``clocks``, ``calls``,
  ``consumers``, ``schemas``, ``pushes``, or one scene from a ``scenes.py`` or ``*plans.py`` below
  ``tests/simulation/world``.

To replay a failing seed, set FIRST_SEED to it and SEEDS to 1.
"""

import os
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from random import Random

from tests.simulation.world.archive.plans import ARCHIVE_SCENES, with_archive
from tests.simulation.world.backups.clone_plans import draw_clone_plan
from tests.simulation.world.backups.plans import BACKUP_SCENES, with_backups
from tests.simulation.world.branches import WANTED
from tests.simulation.world.clock_jumps import with_clock_jumps
from tests.simulation.world.deletion_scenes import DELETION_SCENES
from tests.simulation.world.group_plan import draw_consumer_plan, draw_group_plan
from tests.simulation.world.kafka.plans import with_kafka
from tests.simulation.world.leader_plan import draw_leader_plan
from tests.simulation.world.plan import CLASSES, Plan, draw_plan, with_compaction
from tests.simulation.world.policies.plans import POLICY_SCENES, with_policies
from tests.simulation.world.power_plan import draw_power_plan
from tests.simulation.world.pushes import draw_push_plan
from tests.simulation.world.queues.plans import QUEUE_SCENES, draw_queue_plan
from tests.simulation.world.scenes import SCENES, draw_scene
from tests.simulation.world.schedule import Report
from tests.simulation.world.schemas.plans import SCHEMA_SCENES, with_events, with_schemas
from tests.simulation.world.sealing.copy_plans import COPY_SCENES, draw_copy_plan
from tests.simulation.world.sealing.plans import SEALING_SCENES, with_sealing
from tests.simulation.world.transactions.plans import draw_transaction_plan
from tests.simulation.world.transactions.scenes import TRANSACTION_SCENES
from tests.simulation.world.varied_plan import draw_varied_plan
from tools.campaigns.simulation import simulated
from tools.campaigns.simulation.simulated import added, play_on
from tools.figures import integer, print_result

# A run with at least this many schedules must cover every branch and every fault.
_SEEDS_FOR_ALL = 200
# The planted bugs rely on lower seeds.
_FIRST_UNPLANTED_SEED = 30
_KINDS = (
    "groups",
    "consumers",
    "kafka",
    "kafka-groups",
    "transactions",
    "sealing",
    "copies",
    "archive",
    "backups",
    "clones",
    "policies",
    "queues",
    "clocks",
    "calls",
    "schemas",
    "pushes",
)
_ALL_SCENES = (
    SCENES
    | TRANSACTION_SCENES
    | SEALING_SCENES
    | COPY_SCENES
    | ARCHIVE_SCENES
    | BACKUP_SCENES
    | POLICY_SCENES
    | QUEUE_SCENES
    | SCHEMA_SCENES
    | DELETION_SCENES
)
_COMPACTING = (0, 7, 8)
_WITH_GROUPS = (11, 19)
_WITH_SCENES = (2, 17)
_WITH_TRANSACTIONS, _WITH_TRANSACTION_SCENE = 14, 0
# Random faults with compaction, leader moves, power cuts, random faults, and groups.
_WITH_KAFKA = (7, 13, 15, 16, 19)
# Of every 40 seeds: leader moves, random faults, power cuts, groups, transactions, and Kafka.
_WITH_SEALING, _WITH_SEALING_SCENE = (13, 21, 25, 31, 34, 36), 26
# Leader moves, leader moves with Kafka, power cuts with Kafka, and random faults.
_WITH_ARCHIVE, _WITH_ARCHIVE_SCENE = (23, 33, 35, 32), 24
# Compaction with Kafka, an archive with random faults, sealed transactions, and leader moves.
_WITH_BACKUPS, _WITH_BACKUP_SCENE = (27, 32, 34, 9), 38
_WITH_CLONES = 30
# Of every 11 seeds, so that they meet every other kind.
_WITH_CLOCKS = 5
# Of every 7 seeds, for the same reason.
_WITH_LATE_VOTER = 3
# Of every 200 seeds.
_WITH_POLICIES = (103, 108, 129, 148, 163, 188)
_WITH_SCHEMAS = (141, 181)
_WITH_PUSHES = (48, 50, 88, 124, 170)
_WITH_COPY_SCENES = (43, 44, 58, 81, 84, 123, 149, 164, 172)
_WITH_VARIED_CALLS = (52, 90, 92, 98, 130, 132)
_WITH_DELETION_SCENES = (45, 85, 101, 125, 161, 185)
_WITH_QUEUES, _WITH_QUEUE_SCENES = (28, 41, 68, 83, 121, 165, 168), (46, 86, 126, 166)


@dataclass
class Totals(simulated.Totals):
    """The campaign's totals, with its coverage of faults and branches."""

    acknowledged: int = 0
    read: int = 0
    simulated_s: float = 0.0
    faults: dict[str, int] = field(default_factory=dict)
    branches: dict[str, int] = field(default_factory=dict)

    def add(self, report: Report) -> None:
        """Add the report of one schedule."""
        super().add(report)
        self.acknowledged += report.acknowledged
        self.read += report.read
        self.simulated_s += report.simulated_s
        self.faults = added(self.faults, report.faults)
        self.branches = added(self.branches, report.branches)

    def missing(self) -> list[str]:
        """Return the branches and faults that no schedule covered."""
        return [name for name in WANTED if not self.branches.get(name)] + [
            kind for kind in CLASSES if not self.faults.get(kind)
        ]


def main() -> int:
    """Return 0 if there was no violation and everything was covered."""
    seeds, faults = integer("SEEDS", 100), bool(integer("FAULTS", 1))
    kind = os.environ.get("SCHEDULES", "")
    choices = (*_KINDS, *_ALL_SCENES)
    if kind and kind not in choices:
        sys.exit(f"SCHEDULES={kind} is unknown; the choices are {', '.join(choices)}")
    totals = Totals.resumed()
    play_on(
        totals,
        schedules_of(kind, faults=faults, replicas=integer("REPLICAS", 0)),
        lambda: totals.schedules >= seeds,
        lambda: f"{totals.schedules} schedules",
    )
    return _result(totals, complete=faults and not kind)


def schedules_of(kind: str, *, faults: bool, replicas: int = 0) -> Callable[[int], Plan]:
    """Return the function that draws the schedule of a seed, for a value of SCHEDULES."""
    draw = _schedules_without_events(kind, faults=faults, replicas=replicas)
    if not faults:
        return lambda seed: _perhaps_with_events(draw(seed))
    return lambda seed: _perhaps_with_late_voter(_perhaps_with_events(draw(seed)))


def _perhaps_with_late_voter(plan: Plan) -> Plan:
    is_chosen = plan.seed >= _FIRST_UNPLANTED_SEED and plan.seed % 7 == _WITH_LATE_VOTER
    return replace(plan, has_late_voter=True) if is_chosen and plan.voters > 1 else plan


def _perhaps_with_events(plan: Plan) -> Plan:
    """Half of the sealed schedules have records with a schema. The checks of policies and queues
    read only plain values."""
    is_suitable = plan.sealing and not (plan.has_policies or plan.queue)
    is_chosen = plan.seed >= _FIRST_UNPLANTED_SEED and Random(f"{plan.seed}/mix").random() < 0.5
    return with_events(plan) if is_suitable and is_chosen else plan


def _schedules_without_events(kind: str, *, faults: bool, replicas: int) -> Callable[[int], Plan]:
    if kind == "groups":
        return partial(draw_group_plan, faults=faults)
    if kind == "consumers":
        return partial(draw_consumer_plan, faults=faults)
    if kind == "clocks":
        return _draw_with_clock_jumps if faults else partial(draw_plan, faults=False)
    if kind == "copies":
        return draw_copy_plan if faults else lambda seed: draw_copy_plan(seed).with_faults(())
    if kind == "clones":
        return partial(draw_clone_plan, faults=faults)
    if kind == "calls":
        return partial(draw_varied_plan, faults=faults)
    if kind == "queues":
        return partial(draw_queue_plan, faults=faults)
    if kind == "transactions":
        return partial(draw_transaction_plan, faults=faults)
    if kind == "kafka-groups":
        return lambda seed: with_kafka(draw_group_plan(seed, faults=faults))
    if kind == "kafka":
        draw = _draw_without_groups if faults else partial(draw_plan, faults=False)
        return lambda seed: with_kafka(draw(seed))
    if kind in ("sealing", "archive"):
        unsealed = _draw_unsealed if faults else partial(draw_plan, faults=False)
        extend = with_sealing if kind == "sealing" else with_archive
        return lambda seed: extend(unsealed(seed))
    if kind == "backups":
        usual = _draw_with_any_storage if faults else partial(draw_plan, faults=False)
        return lambda seed: with_backups(usual(seed))
    if kind == "pushes":
        return partial(draw_push_plan, faults=faults)
    if kind == "schemas":
        return lambda seed: with_schemas(draw_plan(seed, faults=faults))
    if kind == "policies":
        return (
            _draw_with_policies
            if faults
            else lambda seed: with_policies(with_kafka(draw_plan(seed, faults=False)))
        )
    if kind:
        scene = partial(draw_scene, kind, scenes=_ALL_SCENES)
        return scene if faults else lambda seed: scene(seed).with_faults(())
    if replicas or not faults:
        return partial(draw_plan, faults=faults, replication_factor=replicas)
    return lambda seed: (_draw_with_clock_jumps if seed % 11 == _WITH_CLOCKS else _draw)(seed)


def _draw(seed: int) -> Plan:
    """Return the schedule for a seed in the usual mix.

    Many schedules repeatedly move leaders or cut the power, because few other schedules reach the
    resulting log and disk states. In every ten schedules, one has groups, one is a scene, and one
    has transactions. Of the others, some compact, seal or archive logs, take backups, use Kafka
    clients, or have a queue.
    """
    if seed % 200 in _WITH_POLICIES:
        return _draw_with_policies(seed)
    if seed % 200 in _WITH_SCHEMAS:
        return with_schemas(draw_plan(seed))
    if seed % 200 in _WITH_PUSHES:
        return draw_push_plan(seed)
    if seed % 200 in _WITH_VARIED_CALLS:
        return draw_varied_plan(seed)
    if seed % 200 in _WITH_QUEUES:
        return draw_queue_plan(seed)
    if seed % 200 in _WITH_QUEUE_SCENES:
        name = list(QUEUE_SCENES)[seed // 40 % len(QUEUE_SCENES)]
        return draw_scene(name, seed, QUEUE_SCENES)
    if seed % 200 in _WITH_COPY_SCENES:
        return draw_copy_plan(seed)
    if seed % 200 in _WITH_DELETION_SCENES:
        name = list(DELETION_SCENES)[_WITH_DELETION_SCENES.index(seed % 200)]
        return draw_scene(name, seed, DELETION_SCENES)
    if seed % 40 == _WITH_CLONES:
        return draw_clone_plan(seed)
    if seed % 40 == _WITH_SEALING_SCENE:
        name = list(SEALING_SCENES)[seed // 40 % len(SEALING_SCENES)]
        return draw_scene(name, seed, SEALING_SCENES)
    if seed % 40 == _WITH_ARCHIVE_SCENE:
        name = list(ARCHIVE_SCENES)[seed // 40 % len(ARCHIVE_SCENES)]
        return draw_scene(name, seed, ARCHIVE_SCENES)
    if seed % 40 == _WITH_BACKUP_SCENE:
        name = list(BACKUP_SCENES)[seed // 40 % len(BACKUP_SCENES)]
        return draw_scene(name, seed, BACKUP_SCENES)
    plan = _draw_unsealed(seed)
    if seed % 40 in _WITH_ARCHIVE:
        plan = with_archive(plan)
    elif seed % 40 in _WITH_SEALING:
        plan = with_sealing(plan)
    return with_backups(plan) if seed % 40 in _WITH_BACKUPS else plan


def _draw_with_clock_jumps(seed: int) -> Plan:
    """Clones have schedules of another form, so a queue takes their place."""
    return with_clock_jumps(draw_queue_plan(seed) if seed % 40 == _WITH_CLONES else _draw(seed))


def _draw_with_policies(seed: int) -> Plan:
    """Every other schedule has transactions, and the others have Kafka's producers too."""
    plan = draw_transaction_plan(seed) if seed % 2 else with_kafka(_draw_without_groups(seed // 2))
    plan = replace(plan, seed=seed)
    return with_policies((plan, with_sealing(plan), with_archive(plan))[seed % 3])


def _draw_with_any_storage(seed: int) -> Plan:
    plan = _draw_unsealed(seed)
    return (plan, with_sealing(plan), with_archive(plan))[seed % 3]


def _draw_unsealed(seed: int) -> Plan:
    if seed % 20 == _WITH_TRANSACTIONS:
        return draw_transaction_plan(seed)
    if seed % 20 == _WITH_TRANSACTION_SCENE:
        name = list(TRANSACTION_SCENES)[seed // 20 % len(TRANSACTION_SCENES)]
        return draw_scene(name, seed, TRANSACTION_SCENES)
    if seed % 20 in _WITH_SCENES:
        return draw_scene(list(SCENES)[seed // 10 % len(SCENES)], seed)
    plan = draw_group_plan(seed) if seed % 20 in _WITH_GROUPS else _draw_without_groups(seed)
    return with_kafka(plan) if seed % 20 in _WITH_KAFKA else plan


def _draw_without_groups(seed: int) -> Plan:
    draws = (draw_power_plan, draw_plan, draw_plan, draw_leader_plan, draw_leader_plan)
    plan = draws[seed % len(draws)](seed)
    return with_compaction(plan) if seed % 10 in _COMPACTING else plan


def _result(totals: Totals, *, complete: bool) -> int:
    missing = totals.missing() if complete and totals.schedules >= _SEEDS_FOR_ALL else []
    print_result(
        {
            **{key: value for key, value in asdict(totals).items() if key != "simulated_s"},
            "simulated_hours": round(totals.simulated_s / 3600, 3),
            "schedules_per_second": round(totals.schedules / max(totals.seconds, 0.001), 2),
            "seconds": round(totals.seconds, 1),
            "missing": missing,
        }
    )
    return 0 if totals.acknowledged and not totals.violations and not missing else 1


if __name__ == "__main__":
    sys.exit(main())
