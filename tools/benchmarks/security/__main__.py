"""Runs the parts of ``make bench NAME=security``.

Variables:

- ONLY: the parts to run, ``overhead``, ``isolation`` or ``unauthenticated``.
- RECORDS and REPEAT: the size and the number of the runs of ``overhead``, as in
  ``make bench NAME=throughput``.
- SECONDS: the duration of each run of ``isolation``.
"""

import os
import sys

from tools.benchmarks.security import isolation, overhead, unauthenticated
from tools.figures import integer, print_result

_PARTS = {
    "overhead": lambda: overhead.measure(integer("RECORDS", 300_000), integer("REPEAT", 5)),
    "isolation": lambda: isolation.measure(integer("SECONDS", 10)),
    "unauthenticated": unauthenticated.measure,
}


def main() -> None:
    chosen = (os.environ.get("ONLY") or ",".join(_PARTS)).split(",")
    if unknown := [part for part in chosen if part not in _PARTS]:
        sys.exit(f"ONLY: unknown {', '.join(unknown)}; known: {', '.join(_PARTS)}")
    print_result({part: _PARTS[part]() for part in chosen})


if __name__ == "__main__":
    main()
