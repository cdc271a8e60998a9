"""``make campaign NAME=power-loss``: simulates power loss while clients produce, and checks that
acknowledged records survive.

Each seeded schedule cuts the power several times, to all nodes or to one broker after another,
sometimes just after killing processes. The topics have one or three replicas and use both flush
modes. A record acknowledged on disk must survive every power loss. A record acknowledged in the
memory of a quorum must survive the loss of fewer than ``min.insync.replicas`` brokers, which is
checked per record.

CUTS is the number of power cuts of all nodes to simulate. A cut counts only if a record was
acknowledged since the previous one. The variables of ``simulated.py`` also apply.
"""

import sys
from dataclasses import asdict, dataclass, field

from tests.simulation.world.power_plan import draw_power_plan
from tests.simulation.world.schedule import Kept, Report
from tools.campaigns.simulation import simulated
from tools.campaigns.simulation.simulated import play_on
from tools.figures import integer, print_result

_DISK, _MEMORY = "REPLICATED_DISK", "REPLICATED_MEMORY"
# A run is void if it averages fewer acknowledged records per cut than this.
_ACKNOWLEDGED_PER_CUT = 10


@dataclass
class Totals(simulated.Totals):
    """The campaign's totals, with the numbers of records that survived or were lost."""

    # The fields of ``Kept``, for each durability.
    kept: dict[str, dict[str, int]] = field(default_factory=dict)

    def add(self, report: Report) -> None:
        """Add the report of one schedule."""
        super().add(report)
        for durability, kept in report.kept.items():
            before = self.kept.get(durability, asdict(Kept()))
            self.kept[durability] = {
                name: before[name] + number for name, number in asdict(kept).items()
            }

    def of(self, durability: str) -> Kept:
        """Return the record counts for one durability."""
        return Kept(**self.kept.get(durability, {}))

    @property
    def cuts(self) -> int:
        """The power cuts of all nodes that followed a newly acknowledged record."""
        return self.counts.get("cuts_of_all_nodes", 0)

    @property
    def cuts_of_one(self) -> int:
        """The power cuts of one broker that followed a newly acknowledged record."""
        return self.counts.get("cuts_of_one_broker", 0)

    @property
    def void(self) -> bool:
        """Whether the run had too few cuts or records to prove anything."""
        cuts = self.cuts + self.cuts_of_one
        wanted = max(1, cuts * _ACKNOWLEDGED_PER_CUT)
        return (
            not self.cuts
            or min(self.of(_DISK).acknowledged, self.of(_MEMORY).acknowledged * 3) < wanted
        )


def main() -> int:
    """Return 0 if no guarantee was violated and the run was not void."""
    cuts = integer("CUTS", 100)
    totals = Totals.resumed()
    play_on(
        totals,
        draw_power_plan,
        lambda: totals.cuts >= cuts,
        lambda: f"{totals.cuts} cuts of all nodes",
    )
    return _result(totals)


def _result(totals: Totals) -> int:
    disk, memory = totals.of(_DISK), totals.of(_MEMORY)
    cuts = totals.cuts + totals.cuts_of_one
    print_result(
        {
            "first_seed": totals.first_seed,
            "schedules": totals.schedules,
            "cuts": totals.cuts,
            "cuts_after_nothing_new": totals.counts.get("idle_cuts_of_all_nodes", 0),
            "acknowledged": disk.acknowledged,
            "lost": disk.lost + disk.lost_beyond_promise,
            "page_cache": {
                "cuts_of_one_broker": totals.cuts_of_one,
                "cuts_of_all_nodes": totals.cuts,
                "acknowledged": memory.acknowledged,
                "lost_against_promise": memory.lost,
                "lost_beyond_promise": memory.lost_beyond_promise,
            },
            "events": totals.events,
            "violations": totals.violations,
            "failing_seeds": totals.failing_seeds,
            "void": totals.void,
            "cuts_per_second": round(cuts / max(totals.seconds, 0.001), 2),
            "seconds": round(totals.seconds, 1),
        }
    )
    lost = disk.lost + disk.lost_beyond_promise + memory.lost
    return 1 if lost or totals.violations or totals.void else 0


if __name__ == "__main__":
    sys.exit(main())
