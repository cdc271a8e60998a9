"""Programs that tests need, and that pip does not install."""

import os
import shutil

import pytest


def give_up(reason: str) -> None:
    """A program is missing: CI fails, and others see the test skipped with the reason."""
    (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)


def installed(name: str, package: str) -> str:
    """The path of a program from one of Debian's packages."""
    found = shutil.which(name)
    if found is None:
        give_up(f"{name} is not installed (Debian: apt-get install {package})")
    return found
