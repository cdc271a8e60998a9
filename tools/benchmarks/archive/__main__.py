"""``make bench NAME=archive``: measures one node with an archive on MinIO, and says which goals it
meets. A proxy adds DELAY milliseconds to every request, and counts requests and bytes.

ONLY selects parts, separated by commas:

- ``reads``: the cost of archiving MEGABYTES of logs, and then searches and a consumer without any
  local record. Its goals are for MEGABYTES=10000, which needs that much disk space and 2 GB of RAM.
- ``producers``: a producer's throughput and latency on a tiered and on a sealed topic, each for at
  least SECONDS.

REPEAT is the number of runs per median. The run fails if a search returns a wrong result, but not
if it misses a goal.
"""

import sys
from functools import partial

from tools.benchmarks.archive.parts import run_parts
from tools.benchmarks.archive.producers import measure_producers
from tools.benchmarks.archive.reads import measure_reads
from tools.figures import integer


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes, seconds = integer("MEGABYTES", 1000), integer("SECONDS", 10)
    repeat, delay_ms = integer("REPEAT", 3), integer("DELAY", 30)
    if min(megabytes, seconds, repeat) < 1 or delay_ms < 0:
        sys.exit("MEGABYTES, SECONDS and REPEAT must be at least 1, and DELAY at least 0")
    parts = {
        "reads": partial(measure_reads, megabytes),
        "producers": partial(measure_producers, seconds),
    }
    report = run_parts(parts, repeat, delay_ms)
    report.print(megabytes=megabytes, delay_ms=delay_ms, repeat=repeat)


if __name__ == "__main__":
    main()
