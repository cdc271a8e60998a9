"""``make kafka-suites``: the integration tests of Kafka's clients, on Millstream.

Those of kafka-python come from its source package, and those of franz-go from its Go module. The
packages of the other two have no tests: AIOKAFKA and CONFLUENT_KAFKA name git clones to read them
from, and without one that suite is left out. The clients themselves are always the released
packages. ONLY chooses suites, PROGRAMS is a folder that keeps what was fetched, PYTEST_ADDOPTS
reaches pytest, and KGO_TEST_RECORDS is the number of records in franz-go's tests.

Each suite gets a fresh node with all roles, since they were written for a single broker.
"""

import os
import signal
import sys
import tempfile
from pathlib import Path

from tools.benchmarks.peers.install import NotInstalledError
from tools.figures import print_result, progress
from tools.kafka_suites import python_clients
from tools.kafka_suites.franz_go import FranzGo

SUITES = {**python_clients.SUITES, "franz-go": FranzGo()}


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the node is ended
    only = os.environ.get("ONLY")
    chosen = only.split(",") if only else list(SUITES)
    if unknown := set(chosen) - set(SUITES):
        progress(f"ONLY: unknown {', '.join(unknown)}; known: {', '.join(SUITES)}")
        return 2
    results, left_out = {}, []
    with tempfile.TemporaryDirectory(prefix="millstream-suites-") as folder:
        programs = Path(os.environ.get("PROGRAMS") or folder).absolute()
        for name in chosen:
            suite = SUITES[name]
            if reason := suite.why_left_out():
                progress(f"skipping {name}: {reason}")
                left_out.append(name)
                continue
            progress(f"== {name} {suite.version}")
            try:
                results[name] = suite.run(programs, Path(folder, name))
            except NotInstalledError as error:
                progress(f"the tests of {name} cannot be fetched: {error}")
                return 1
    print_result({**results, "left_out": left_out})
    return int(any(one["exit_code"] for one in results.values()) or bool(only and left_out))


if __name__ == "__main__":
    sys.exit(main())
