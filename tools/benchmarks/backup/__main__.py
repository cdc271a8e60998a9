"""``make bench NAME=backup``: measures the backups of one node on MinIO, and says which goals they
meet. A proxy adds DELAY milliseconds to every request.

ONLY selects parts, separated by commas:

- ``restore``: the time from an empty folder to the first search in MEGABYTES of logs. Its
  goal is for MEGABYTES=10000, which needs up to that much disk space.
- ``producers``: a producer's latency while each kind of backup copies BACKLOG megabytes.

REPEAT is the number of runs per median. The run fails if a search returns a wrong result, but not
if it misses a goal.
"""

import shutil
import signal
import sys
from functools import partial

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.archive.servers import running_servers
from tools.benchmarks.backup.producers import measure_producers
from tools.benchmarks.backup.restore import measure_restore
from tools.benchmarks.report import Report
from tools.benchmarks.search.timing import WrongHitsError
from tools.figures import integer, selection


def main() -> None:
    """Run the measurements, and print the verdicts and the result line."""
    megabytes, backlog = integer("MEGABYTES", 1000), integer("BACKLOG", 200)
    repeat, delay_ms = integer("REPEAT", 3), integer("DELAY", 30)
    if min(megabytes, backlog, repeat) < 1 or delay_ms < 0:
        sys.exit("MEGABYTES, BACKLOG and REPEAT must be at least 1, and DELAY at least 0")
    if not shutil.which("minio"):
        sys.exit("this benchmark needs minio, which is minio-server on conda-forge")
    # SIGTERM also stops the servers and removes their gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    parts = {
        "restore": partial(measure_restore, megabytes),
        "producers": partial(measure_producers, backlog),
    }
    try:
        for name in selection("ONLY", parts):
            with running_servers(delay_ms) as servers:
                parts[name](repeat, servers, report)
    except (BenchmarkError, WrongHitsError) as error:
        sys.exit(str(error))
    report.print(megabytes=megabytes, backlog=backlog, delay_ms=delay_ms, repeat=repeat)


if __name__ == "__main__":
    main()
