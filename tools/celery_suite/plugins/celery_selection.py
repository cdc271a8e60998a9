"""Applies ``left_out.toml`` and ONLY. Both name files, classes or tests in ``t/integration``."""

import os
import tomllib
from pathlib import Path

import pytest

_TABLE = tomllib.loads((Path(__file__).parents[1] / "left_out.toml").read_text())
_LEFT_OUT = {name for entry in _TABLE["celery"] for name in entry["tests"]}
_ONLY = set(filter(None, os.environ.get("ONLY", "").split(",")))
_ignored_files = set()


def _names(item):
    """Return the names that select a test: those of its file, its class and itself."""
    parts = item.nodeid.partition("[")[0].removeprefix("t/integration/").split("::")
    return {"::".join(parts[:count]) for count in range(1, len(parts) + 1)}


def pytest_ignore_collect(collection_path):
    if collection_path.name not in _LEFT_OUT:
        return None
    _ignored_files.add(collection_path.name)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if unknown := _LEFT_OUT.difference(_ignored_files, *map(_names, items)):
        raise pytest.UsageError(f"left_out.toml lists tests that do not exist: {sorted(unknown)}")
    allowed = [item for item in items if not _names(item) & _LEFT_OUT]
    if unknown := _ONLY.difference(*map(_names, allowed)):
        raise pytest.UsageError(f"ONLY names tests that are unknown or left out: {sorted(unknown)}")
    selected = [item for item in allowed if not _ONLY or _names(item) & _ONLY]
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = selected
