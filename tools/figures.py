"""Reads the make variables of a tool, and prints its progress and its result line."""

import json
import os
import subprocess
import sys
from collections.abc import Collection
from typing import Any

from tests.repository import ROOT


def commit() -> str:
    """Return the current commit, with ``-dirty`` if the working tree differs from it."""
    described = subprocess.run(
        ["git", "describe", "--always", "--dirty", "--abbrev=12"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    return described.stdout.strip() or "unknown"


def print_result(result: dict[str, Any]) -> None:
    """Print the last line of stdout: one JSON object, with the commit."""
    sys.stderr.flush()
    print(json.dumps({"commit": commit(), **result}), flush=True)


def progress(text: str) -> None:
    """Print a progress message to stderr."""
    print(text, file=sys.stderr, flush=True)


def integer(name: str, default: int) -> int:
    """Return an integer from an environment variable, which is how make passes its variables."""
    return int(os.environ.get(name) or default)


def selection(variable: str, known: Collection[str]) -> list[str]:
    """Return the names that a variable selects, or all names. Exits if a name is unknown."""
    chosen = (os.environ.get(variable) or ",".join(known)).split(",")
    if unknown := set(chosen) - set(known):
        sys.exit(f"{variable}: unknown {', '.join(unknown)}; known: {', '.join(known)}")
    return chosen
