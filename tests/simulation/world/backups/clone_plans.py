"""Schedules in which clones and rolled-back clusters share their backups with the original."""

from dataclasses import dataclass, fields
from random import Random

from tests.simulation.world.plan import BackupPlan, Fault, Plan, TopicPlan
from tests.simulation.world.scenes import scene_plan

# Parts of the keys that a run writes, in order.
_STAGES = (".ticket", ".chunk.zst", ".manifest.json", "/points/", "/published/")
_RUNS = ("plain", "plain", "interrupted", "abandoned", "concurrent", "other_disk", "forced")


@dataclass(frozen=True, slots=True)
class ClonePlan(Plan):
    """A sequence of clusters. The first one is new, and each fault starts one more.

    A fault's ``first`` selects the snapshot to start from, counting back from the newest. Its
    ``lasts_s`` is the time for which the cluster receives records, and its ``kind`` says how the
    separate backup runs. An interrupted or abandoned run is killed at the fault's ``stage``.
    """


def draw_clone_plan(seed: int, *, faults: bool = True) -> ClonePlan:
    """Clusters that start from the same snapshot often get the same leader epochs."""
    random = Random(f"{seed}/clones")
    starts = [
        Fault(
            at=number,
            kind=random.choice(_RUNS),
            first=random.choice((0, 1, 1, 2)),
            lasts_s=random.choice((0.0, 0.5, 1.0, 2.0)),
            stage=random.choice(_STAGES),
        )
        for number in range(4)
    ]
    brokers = random.choice((1, 1, 3))
    plan = scene_plan(
        [],
        seed=seed,
        brokers=brokers,
        topics=(TopicPlan("topic0", random.choice((1, 2)), brokers, ()),),
        backup=BackupPlan(interval_ms=700),
    ).with_faults(tuple(starts) if faults else ())
    return ClonePlan(**{field.name: getattr(plan, field.name) for field in fields(plan)})
