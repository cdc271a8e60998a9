"""Looks for a planted bug with the test that its diff names."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Literal, NamedTuple
from xml.etree import ElementTree

import pytest

from tests.repository import ROOT
from tools.campaigns.mutants.diffs import UnitMutant, apply, python_path
from tools.campaigns.mutants.trial import Trial

#: Selects the tests that CI runs for every change. No other test can catch a mutant.
CI_MARKS = "not full and not campaign"


class Outcome(NamedTuple):
    """The result of one run of pytest."""

    # "error" means that the test's body was not judged: the test is missing, deselected or skipped,
    # its import or a fixture has failed, or pytest has crashed.
    status: Literal["passed", "failed", "error"]
    # Pytest's last lines.
    summary: str


def try_test(mutant: UnitMutant, copy: Path) -> Trial:
    """Run the mutant's test on a copy of the packages, before and after planting the bug."""
    unchanged = run_test(mutant.test, python_path(copy))
    if unchanged.status != "passed":
        return Trial("invalid", f"{mutant.test} does not pass unchanged: {unchanged.summary}")
    apply(mutant, copy)
    changed = run_test(mutant.test, python_path(copy))
    if changed.status == "failed":
        return Trial("caught", mutant.test)
    return Trial("missed", f"{mutant.test} does not fail: {changed.summary}")


def run_test(test: str, packages: str) -> Outcome:
    """Run the cases of a test in a new process, with ``packages`` as its PYTHONPATH."""
    environment = {**os.environ, "PYTHONPATH": packages, "PYTEST_ADDOPTS": ""}
    # Every run would otherwise compile the test's modules again.
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory(prefix="millstream-mutant-test-") as folder:
        report = Path(folder, "report.xml")
        options = [f"--junit-xml={report}", f"--basetemp={folder}/files", "-p", "no:cacheprovider"]
        done = subprocess.run(
            [sys.executable, "-m", "pytest", *options, "-m", CI_MARKS, test],
            cwd=ROOT,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        # The exit code does not distinguish a failed fixture or a crash from a failed test.
        tags = {each.tag for each in ElementTree.parse(report).iter()} if report.exists() else set()
    last_lines = [line for line in done.stdout.splitlines() if line.strip()][-3:]
    summary = " | ".join([*last_lines, f"exit code {done.returncode}"])
    if done.returncode == pytest.ExitCode.TESTS_FAILED and "failure" in tags:
        return Outcome("failed", summary)
    if done.returncode == pytest.ExitCode.OK and "testcase" in tags and "skipped" not in tags:
        return Outcome("passed", summary)
    return Outcome("error", summary)
