"""Runs the parts of a benchmark that needs an archive."""

import shutil
import signal
import sys
from collections.abc import Callable, Mapping

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.archive.servers import Servers, running_servers
from tools.benchmarks.report import Report
from tools.benchmarks.search.timing import WrongHitsError
from tools.figures import selection


def run_parts(
    parts: Mapping[str, Callable[[int, Servers, Report], None]], repeat: int, delay_ms: int
) -> Report:
    """Run the parts that ONLY selects, each with an empty archive. Exit if a part fails."""
    if not shutil.which("minio"):
        sys.exit("this benchmark needs minio, which is minio-server on conda-forge")
    # SIGTERM also stops the servers and removes their gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    try:
        for name in selection("ONLY", parts):
            with running_servers(delay_ms) as servers:
                parts[name](repeat, servers, report)
    except (BenchmarkError, WrongHitsError) as error:
        sys.exit(str(error))
    return report
