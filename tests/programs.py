"""Finds the programs that tests need and that pip does not install."""

import os
import shutil
from typing import NoReturn

import pytest

# Options for a JVM that exits before its optimizing compiler would pay off.
QUICK_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")


def skip_or_fail(reason: str) -> NoReturn:
    """Skip a test because a program is missing. In CI, which must run every test, fail it."""
    if os.environ.get("CI"):
        pytest.fail(reason)
    pytest.skip(reason)


def installed(name: str, package: str = "") -> str:
    """Return the path of a program, or skip the test. ``package`` is its Debian package, if any."""
    found = shutil.which(name)
    if found is None:
        hint = f" (Debian: apt-get install {package})" if package else ""
        skip_or_fail(f"{name} is not installed{hint}")
    return found


def node_with(package: str) -> str:
    """Return the path of Node.js, or skip the test unless it and the npm package are installed."""
    node = installed("node", "nodejs")
    folders = filter(None, os.environ.get("NODE_PATH", "").split(os.pathsep))
    if not any(os.path.isdir(os.path.join(folder, package)) for folder in folders):
        skip_or_fail(f"the npm package {package} is not installed in a folder of NODE_PATH")
    return node


def quick_jvm_environment() -> dict[str, str]:
    """Return the environment with ``QUICK_JVM`` for every JVM that a command starts."""
    given = os.environ.get("JAVA_TOOL_OPTIONS", "").split()
    return {**os.environ, "JAVA_TOOL_OPTIONS": " ".join([*QUICK_JVM, *given])}
