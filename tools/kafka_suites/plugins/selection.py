"""Applies ``left_out.toml``, and lets Python's sockets connect only to the node under test."""

import os
import sys
import tomllib
from pathlib import Path

import pytest

HOST, _port = os.environ["BROKERS"].split(":")
PORT = int(_port)
_LISTED = tomllib.loads((Path(__file__).parents[1] / "left_out.toml").read_text())
_ENTRIES = {name: entry for entry in _LISTED[os.environ["SUITE"]] for name in entry["tests"]}
_met = set()


def _refuse_others(event, given):
    if event == "socket.connect" and tuple(given[1][:2]) != (HOST, PORT):
        raise PermissionError(f"{given[1]} is not the node under test")
    if event == "socket.getaddrinfo" and given[0] != HOST:
        raise PermissionError(f"{given[0]} is not the host under test")


sys.addaudithook(_refuse_others)


def _is_left_out(name):
    _met.add(name)
    return name in _ENTRIES and "fails_with" not in _ENTRIES[name]


def _name(item):
    return f"{item.path.name}::{item.originalname}"


def pytest_ignore_collect(collection_path):
    return _is_left_out(collection_path.name) or None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    unwanted = [one for one in items if _is_left_out(_name(one))]
    config.hook.pytest_deselected(items=unwanted)
    items[:] = [one for one in items if one not in unwanted]
    if unknown := _ENTRIES.keys() - _met:
        raise pytest.UsageError(f"left_out.toml lists tests that do not exist: {sorted(unknown)}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if call.when == "call" and (entry := _ENTRIES.get(_name(item))):
        if report.passed:
            report.outcome, report.longrepr = (
                "failed",
                "This test passes: remove it from left_out.toml.",
            )
        elif report.failed and entry["fails_with"] in call.excinfo.exconly():
            report.outcome, report.wasxfail = "skipped", entry["reason"]
    return report
