"""``make bench NAME=backup``: measures the backups of one node on MinIO, and says which goals they
meet. A proxy adds DELAY milliseconds to every request.

ONLY selects parts, separated by commas:

- ``restore``: the time from an empty folder to the first search in MEGABYTES of logs. Its
  goal is for MEGABYTES=10000, which needs up to that much disk space.
- ``producers``: a producer's latency while each kind of backup copies BACKLOG megabytes.

REPEAT is the number of runs per median. The run fails if a search returns a wrong result, but not
if it misses a goal.
"""

import sys
from functools import partial

from tools.benchmarks.archive.parts import run_parts
from tools.benchmarks.backup.producers import measure_producers
from tools.benchmarks.backup.restore import measure_restore
from tools.figures import integer


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes, backlog = integer("MEGABYTES", 1000), integer("BACKLOG", 200)
    repeat, delay_ms = integer("REPEAT", 3), integer("DELAY", 30)
    if min(megabytes, backlog, repeat) < 1 or delay_ms < 0:
        sys.exit("MEGABYTES, BACKLOG and REPEAT must be at least 1, and DELAY at least 0")
    parts = {
        "restore": partial(measure_restore, megabytes),
        "producers": partial(measure_producers, backlog),
    }
    report = run_parts(parts, repeat, delay_ms)
    report.print(megabytes=megabytes, backlog=backlog, delay_ms=delay_ms, repeat=repeat)


if __name__ == "__main__":
    main()
