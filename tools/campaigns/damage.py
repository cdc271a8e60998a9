"""``make campaign NAME=damage``: corrupts files in one broker's log directory, ROUNDS times.

Every kind of file receives every kind of damage: while the broker runs, after a kill, and after a
clean shutdown. Meanwhile a writer produces records, and a reader reads all of them in a loop. After
each round, every replica must rejoin the ISR and the corrupt logs must be repaired, without help
from an operator. Only a corrupt identity file stops the broker from starting. The campaign then
restores that file or moves the whole directory away. At the end, all acknowledged records are read
back, and the replicas are compared byte for byte.
"""

import sys
import tempfile
from pathlib import Path

from tests.cluster.damage_rounds import damage
from tools.figures import integer, print_result


def main() -> int:
    """Run the campaign and print its results."""
    rounds, seed = integer("ROUNDS", 18), integer("SEED", 1)
    with tempfile.TemporaryDirectory(prefix="millstream-damage-") as folder:
        result = damage(rounds, seed, Path(folder))
    print_result({"seed": seed, **result})
    return int(bool(result["served"] or result["spread"]))


if __name__ == "__main__":
    sys.exit(main())
