"""The languages that have an SDK, and how their programs are built."""

import fcntl
import shutil
import subprocess
import sys
from functools import cache

from tests.repository import ROOT

# By folder in client_sdk: the display name, and the program that builds the SDK.
LANGUAGES = {
    "python": ("Python", sys.executable),
    "go": ("Go", "go"),
    "typescript": ("TypeScript", "npm"),
    "java": ("Java", "mvn"),
}
# These SDKs encode record batches themselves. The others send and receive plain records.
WITH_BATCHES = ("python", "go")


def missing(language):
    """Return the reason why the SDK cannot be built here, or an empty string if it can."""
    name, program = LANGUAGES[language]
    return "" if shutil.which(program) else f"the {name} SDK needs {program}, which is missing"


def make(language, target):
    """Run a target of an SDK's Makefile. Raises RuntimeError with its output if it fails."""
    folder = ROOT / "client_sdk" / language
    done = subprocess.run(["make", target], cwd=folder, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"make {target} failed in {folder}:\n{done.stdout}{done.stderr}")


@cache
def build(language, target):
    """Build a program of an SDK, and return its path."""
    folder = ROOT / "client_sdk" / language
    with (folder / "Makefile").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Tests run in several processes.
        make(language, target)
    return folder / "build" / target


def driver_command(language):
    if language == "python":
        return [sys.executable, "-m", "tests.sdks.python_driver"]
    return [build(language, "driver")]
