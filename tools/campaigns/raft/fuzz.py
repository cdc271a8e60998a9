"""``make campaign NAME=raft-fuzz``: runs random schedules on the real Raft core, and checks that no
acknowledged entry is lost.

Variables:

- SEEDS or MINUTES: how long to run. An interrupt stops the run early and prints its result.
- FIRST_SEED: the first seed. To continue a run, set it to that run's last seed plus one.
- NODES: the number of voters at the start, from 1 to 5. By default, the seed decides.
- CHANGES: 1 for membership changes in every schedule, or 0 for none. By default, three of five
  schedules have them.
- DISKS=1: every schedule begins with the first installation, and has late voters and lost disks.
- DROP: the name of a rule in ``millstream_raft/rules.py`` to disable. ``all`` disables each rule in
  turn, until a few schedules have failed without it.
- PLANT: the name of a bug in ``tests/fakes/raft_membership_bugs.py`` to plant, or ``all`` for each
  bug in turn.
- STOCK=1: runs the Raft library without Millstream's safety layer. There is no power loss in this
  mode, since the library never syncs.

The exit code is 0 if the run finds what it should. A normal run must find no violation. With DROP
or PLANT, it must find a violation for each disabled rule or planted bug. With STOCK, it must find
each of the library's faults S1, S2 and S6, and also S3 if any schedule had five voters.
"""

import logging
import os
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import nullcontext
from itertools import count as numbers
from typing import Any

from millstream_raft.rules import RaftRule
from tests.fakes.raft_layer import (
    empty_voter_schedule,
    layer_schedule,
    membership_schedule,
    mixed_schedule,
    schedule_for,
    voters_of,
)
from tests.fakes.raft_membership_bugs import BUGS
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_stock import stock_schedule
from tests.fakes.raft_witness import STALE_ACK, TRUNCATED, UNVERIFIED, WIPED_AT_START
from tests.simulation.raft.campaign import Campaign, Finds, median_gap
from tools.figures import integer, print_result, progress

# With DROP=all or PLANT=all, move on after this many failing schedules.
_ENOUGH = 5
# By the value of CHANGES.
_SCHEDULES = {"": mixed_schedule, "0": layer_schedule, "1": membership_schedule}


def maker(stock: bool, nodes: int, drop: str, plant: str) -> Callable[[int], Schedule]:
    """Return a function that creates the schedule for a seed. Unless CHANGES is set, a disabled
    rule or a planted bug gets the kind of schedule that can find it."""
    if stock:
        return lambda seed: stock_schedule(seed, nodes or voters_of(seed))
    dropped = {RaftRule[drop]} if drop else set()
    changes = os.environ.get("CHANGES", "")
    if integer("DISKS", 0):
        make = empty_voter_schedule
    elif drop and not changes:
        make = schedule_for(RaftRule[drop])
    else:
        make = _SCHEDULES[changes or ("1" if plant else "")]
    return lambda seed: make(seed, nodes, dropped)


def choice(name: str, choices: Collection[str]) -> str:
    """Return a variable's value, or "" if it is not set. Raises SystemExit for an unknown value."""
    value = os.environ.get(name, "")
    if value and value not in choices:
        raise SystemExit(f"{name}={value}: the choices are {', '.join(choices)}")
    return value


def seeds_from(first: int, seeds: int, minutes: int) -> Iterator[int]:
    """Yield seeds for ``minutes`` if that is set, and otherwise yield ``seeds`` seeds."""
    end = time.monotonic() + minutes * 60
    for played, seed in enumerate(numbers(first)):
        if time.monotonic() > end if minutes else played == seeds:
            return
        yield seed


def looked_for(stock: bool, is_broken: bool, campaign: Campaign) -> bool:
    """Return whether the campaign found the violations that its mode expects."""
    if stock:
        names = {TRUNCATED, UNVERIFIED, WIPED_AT_START}
        return names | ({STALE_ACK} if 5 in campaign.by_nodes else set()) <= set(campaign.all.found)
    return bool(campaign.all.found) == is_broken


def until_enough(finds: Finds, seeds: Iterator[int]) -> Iterator[int]:
    """Yield seeds until enough schedules have found a violation."""
    for seed in seeds:
        if len(finds.places()) >= _ENOUGH:
            return
        yield seed


def break_each(variable: str, first: int, nodes: int, seeds: int, minutes: int) -> int:
    """Run one campaign per disabled rule (``drop``) or planted bug (``plant``), and print one
    combined result line."""
    results: dict[str, dict[str, Any]] = {}
    begin = time.monotonic()
    for name in RaftRule.__members__ if variable == "drop" else BUGS:
        drop, plant = (name, "") if variable == "drop" else ("", name)
        campaign = Campaign(maker(False, nodes, drop, plant))
        with BUGS[plant]() if plant else nullcontext():
            campaign.play(until_enough(campaign.all, seeds_from(first, seeds, minutes)))
        places = campaign.all.places()
        results[name] = {
            "found": len(places),
            "schedules": campaign.all.schedules,
            "median_seeds": median_gap(places) if places else None,
            "seeds": [first + place - 1 for place in places],
            "violations": campaign.all.result()["violations"],
        }
        progress(f"{name}: {results[name]}")
    seconds = round(time.monotonic() - begin, 1)
    listed = "rules" if variable == "drop" else "bugs"
    print_result({variable: "all", "first_seed": first, listed: results, "seconds": seconds})
    return 0 if all(finds["found"] for finds in results.values()) else 1


def main() -> int:
    first, stock = integer("FIRST_SEED", 1), bool(integer("STOCK", 0))
    has_fixed_voters = stock or integer("DISKS", 0) or choice("CHANGES", ["0", "1"]) == "0"
    nodes = int(choice("NODES", list("345" if has_fixed_voters else "12345")) or 0)
    drop, plant = choice("DROP", ["all", *RaftRule.__members__]), choice("PLANT", ["all", *BUGS])
    if sum(map(bool, (stock, drop, plant))) > 1:
        raise SystemExit("set only one of STOCK, DROP and PLANT")
    logging.disable(logging.CRITICAL)  # The Raft library would log every injected fault.
    seeds, minutes = integer("SEEDS", 300), integer("MINUTES", 0)
    if "all" in (drop, plant):
        return break_each("drop" if drop else "plant", first, nodes, seeds, minutes)
    campaign = Campaign(maker(stock, nodes, drop, plant))
    begin = time.monotonic()
    with BUGS[plant]() if plant else nullcontext():
        campaign.play(seeds_from(first, seeds, minutes))
    seconds = time.monotonic() - begin
    print_result(
        {
            **campaign.all.result(),
            "first_seed": first,
            "last_seed": campaign.last_seed,
            "stock": stock,
            "drop": drop,
            "plant": plant,
            "membership_changes": campaign.events["changed"],
            "acknowledged": campaign.acknowledged,
            "by_nodes": {str(size): it.result() for size, it in sorted(campaign.by_nodes.items())},
            "events": sum(campaign.events.values()),
            "events_by_class": dict(sorted(campaign.events.items())),
            "seconds": round(seconds, 1),
            "hours": round(seconds / 3600, 3),
        }
    )
    return 0 if campaign.acknowledged and looked_for(stock, bool(drop or plant), campaign) else 1


if __name__ == "__main__":
    sys.exit(main())
