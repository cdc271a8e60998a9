"""The languages that have an SDK, and how their programs are built."""

import fcntl
import shutil
import subprocess
import sys
from functools import cache

from tools.figures import ROOT

# By folder in client_sdk: the name for people, and the program that builds it.
LANGUAGES = {
    "python": ("Python", sys.executable),
    "go": ("Go", "go"),
    "typescript": ("TypeScript", "npm"),
    "java": ("Java", "mvn"),
}
# These encode record batches themselves. The others send and get plain records.
WITH_BATCHES = ("python", "go")


def missing(language):
    """Why the SDK cannot be built here; empty if it can."""
    name, program = LANGUAGES[language]
    return "" if shutil.which(program) else f"the {name} SDK needs {program}, which is missing"


@cache
def build(language, target):
    """Make a program of an SDK; returns its path."""
    folder = ROOT / "client_sdk" / language
    with (folder / "Makefile").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # tests run in several processes
        done = subprocess.run(["make", target], cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"make {target} failed in {folder}:\n{done.stdout}{done.stderr}")
    return folder / "build" / target


def driver_command(language):
    if language == "python":
        return [sys.executable, "-m", "tests.sdks.python_driver"]
    return [build(language, "driver")]
