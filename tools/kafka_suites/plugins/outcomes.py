"""Writes each test's outcome to the file OUTCOMES. If RERUN lists tests, only they are run."""

import json
import os
from pathlib import Path

import pytest

_outcomes = {}


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    if wanted := json.loads(os.environ["RERUN"]):
        items[:] = [one for one in items if one.nodeid in wanted]


def pytest_runtest_logreport(report):
    if report.failed:
        _outcomes[report.nodeid] = "failed"
    elif report.skipped:
        _outcomes[report.nodeid] = "failed_as_listed" if hasattr(report, "wasxfail") else "skipped"
    elif report.when == "call":
        _outcomes.setdefault(report.nodeid, "passed")


def pytest_sessionfinish(exitstatus):
    if exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        Path(os.environ["OUTCOMES"]).write_text(json.dumps(_outcomes))
