"""``make kafka-suites``: the integration tests of Kafka's Python clients, on Millstream.

Those of kafka-python come from its source package. The packages of the other two have no tests:
AIOKAFKA and CONFLUENT_KAFKA name git clones to read them from, and without one that suite is left
out. The clients themselves are always the released packages. ONLY chooses suites, PROGRAMS is a
folder that keeps what was fetched, and PYTEST_ADDOPTS reaches pytest.

Each suite gets a fresh node with all roles, since they were written for a single broker.
"""

import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

from tests.benchmarks.peers.install import NotInstalledError
from tests.campaigns.figures import print_result, progress
from tests.kafka.single_node import single_node
from tests.kafka.suites.sources import SUITES, Suite

_PLUGINS = Path(__file__).with_name("plugins")


def _outcome(case: ElementTree.Element) -> str:
    if any(part.tag in ("failure", "error") for part in case):
        return "failed"
    if (skipped := case.find("skipped")) is None:
        return "passed"
    return "failed_as_listed" if skipped.get("type") == "pytest.xfail" else "skipped"


def run_suite(suite: Suite, fetched: Path, folder: Path) -> dict[str, int]:
    """How many tests had which outcome, and pytest's exit code."""
    report = folder / "report.xml"
    with single_node(folder, num_partitions=suite.partitions) as node:
        environment = {
            "PYTHONPATH": os.pathsep.join(map(str, [_PLUGINS, fetched / "packages"])),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "BROKERS": node.kafka_bootstrap,
            "SUITE": suite.package,
            **suite.environment,
        }
        plugins = ["pytest_timeout", "selection", f"{suite.module}_adapter"]
        options = [
            "-q",
            "-rfEsx",
            "--timeout=180",
            "-c",
            os.devnull,
            "--rootdir=.",
            "--confcutdir=.",
        ]
        options += [f"--junitxml={report}", *(f"-p{name}" for name in plugins)]
        command = [sys.executable, "-m", "pytest", *options, *suite.arguments]
        done = subprocess.run(command, cwd=fetched / "source", env=os.environ | environment)
    cases = ElementTree.parse(report).iter("testcase") if report.exists() else ()
    return {**Counter(map(_outcome, cases)), "exit_code": done.returncode}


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
            if suite.clone_variable and not os.environ.get(suite.clone_variable):
                progress(f"{name} is left out: name a git clone of it with {suite.clone_variable}=")
                left_out.append(name)
                continue
            progress(f"== {name} {suite.version}")
            try:
                results[name] = run_suite(suite, suite.fetch(programs), Path(folder, name))
            except NotInstalledError as error:
                progress(f"the tests of {name} cannot be fetched: {error}")
                return 1
    print_result({**results, "left_out": left_out})
    return int(any(one["exit_code"] for one in results.values()) or bool(only and left_out))


if __name__ == "__main__":
    sys.exit(main())
