"""Programs from Debian's packages that tests need."""

import os
import shutil

import pytest


def installed(name: str, package: str) -> str:
    """The path of a program. Where it is missing, CI fails and others see the test skipped with the
    reason."""
    found = shutil.which(name)
    if found is None:
        give_up = pytest.fail if os.environ.get("CI") else pytest.skip
        give_up(f"{name} is not installed (Debian: apt-get install {package})")
    return found
