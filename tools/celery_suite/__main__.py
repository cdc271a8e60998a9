"""``make campaign NAME=celery-suite``: runs Celery's own integration tests against Millstream.

The tests come from the source package of the installed Celery. Each run gets a fresh node as its
broker, and a fresh Redis as its result backend, so ``redis-server`` must be installed. The tests in
``left_out.toml`` are not run. After an upgrade of Celery, read the new tests for addresses that
they dial.

Variables:

- ONLY: files, classes or tests, with commas between them, as in
  ``test_inspect.py,test_tasks.py::test_tasks::test_basic_task``.
- PROGRAMS: a folder in which to keep the downloads for the next run.
- PYTEST_ADDOPTS: options for pytest.
"""

import os
import signal
import sys
import tempfile
import time
from functools import partial
from importlib.metadata import version
from pathlib import Path

from tools.benchmarks.peers.install import NotInstalledError, program
from tools.celery_suite.suite import fetch, run_once
from tools.figures import print_result, progress
from tools.kafka_suites.python_clients import IncompleteRunError
from tools.kafka_suites.reruns import run_with_reruns


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop the servers.
    celery_version = version("celery")
    started_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="millstream-celery-suite-") as folder:
        programs = Path(os.environ.get("PROGRAMS") or folder).absolute()
        progress(f"== Celery {celery_version}")
        try:
            program("redis-server")
            fetched = fetch(celery_version, programs)
            result = run_with_reruns(partial(run_once, fetched), Path(folder, "runs"))
        except NotInstalledError as error:
            progress(f"Celery's tests cannot be prepared: {error}")
            return 1
        except IncompleteRunError as error:
            progress(f"Celery's tests did not complete: {error}")
            return 1
    seconds = round(time.monotonic() - started_s)
    print_result({"celery": celery_version, **result, "seconds": seconds})
    return result["exit_code"]


if __name__ == "__main__":
    sys.exit(main())
