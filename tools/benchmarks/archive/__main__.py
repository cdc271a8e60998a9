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

import shutil
import signal
import sys
from functools import partial

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.archive.producers import measure_producers
from tools.benchmarks.archive.reads import measure_reads
from tools.benchmarks.archive.servers import running_servers
from tools.benchmarks.report import Report
from tools.benchmarks.search.timing import WrongHitsError
from tools.figures import integer, selection


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes, seconds = integer("MEGABYTES", 1000), integer("SECONDS", 10)
    repeat, delay_ms = integer("REPEAT", 3), integer("DELAY", 30)
    if min(megabytes, seconds, repeat) < 1 or delay_ms < 0:
        sys.exit("MEGABYTES, SECONDS and REPEAT must be at least 1, and DELAY at least 0")
    if not shutil.which("minio"):
        sys.exit("this benchmark needs minio, which is minio-server on conda-forge")
    # SIGTERM also stops the servers and removes their gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    parts = {
        "reads": partial(measure_reads, megabytes),
        "producers": partial(measure_producers, seconds),
    }
    try:
        for name in selection("ONLY", parts):
            with running_servers(delay_ms) as servers:
                parts[name](repeat, servers, report)
    except (BenchmarkError, WrongHitsError) as error:
        sys.exit(str(error))
    report.print(megabytes=megabytes, delay_ms=delay_ms, repeat=repeat)


if __name__ == "__main__":
    main()
