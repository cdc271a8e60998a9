"""``make campaign NAME=raft-crash``: simulates power loss at every file operation of the voters.

A round first runs each of two scripts without a crash, to list each voter's file operations. One
script covers formatting, elections, appends, conflicting entries, snapshots, snapshot transfers and
restarts. The other covers membership changes, snapshots with a membership, and ``format --join``.
The round then runs each script once per operation, with a crash during that operation. The ROUNDS
rounds use consecutive seeds starting at SEED, and cycle through the ways in which a crash can
affect unsynced data.
"""

import logging
import sys
import time
from collections.abc import Callable

from tests.fakes.traced_files import Loss
from tests.simulation.raft.crash_points import (
    LOSSES,
    Script,
    Tally,
    changing_members,
    crash_at,
    fixed_voters,
    points,
)
from tools.figures import integer, print_result, progress

SCRIPTS: tuple[Script, ...] = (fixed_voters, changing_members)


def play_round(
    tally: Tally, seed: int, loss: Loss, say: Callable[[int, int], None] = lambda *_: None
) -> None:
    """Crash at every operation of each script."""
    known = [(script, *found) for script in SCRIPTS for found in points(seed, script).items()]
    tally.known.update(operation for _, _, operation in known)
    for number, (script, point, operation) in enumerate(known):
        crash_at(tally, seed, point, operation, loss, script)
        say(number + 1, len(known))


def main() -> int:
    rounds, seed = integer("ROUNDS", 1), integer("SEED", 1)
    logging.disable(logging.ERROR)  # The Raft library would log every simulated crash.
    begin, tally = time.monotonic(), Tally()
    for number in range(rounds):
        loss = LOSSES[number % len(LOSSES)]

        def say(done: int, known: int, loss: Loss = loss, number: int = number) -> None:
            if done % 100 == 0 or done == known:
                progress(
                    f"round {number + 1}/{rounds}, {loss.value} lost: {done}/{known} points, "
                    f"{tally.acknowledged} acknowledged, lost {tally.lost}"
                )

        play_round(tally, seed + number, loss, say)
    missed = [str(operation) for operation in tally.known - tally.hit]
    print_result(
        {
            "seed": seed,
            "rounds": rounds,
            "points_known": tally.known.total(),
            "points_hit": tally.hit.total(),
            "recovery_crashes": tally.recovery_crashes,
            "kinds": {str(kind): tally.hit[kind] for kind in sorted(tally.known)},
            "kinds_missed": missed,
            "acknowledged": tally.acknowledged,
            "lost": tally.lost,
            "violations": dict(tally.violations),
            "examples": tally.examples,
            "seconds": round(time.monotonic() - begin, 1),
        }
    )
    exercised = tally.acknowledged > 0 and not missed
    return 0 if exercised and not tally.lost and not tally.violations else 1


if __name__ == "__main__":
    sys.exit(main())
