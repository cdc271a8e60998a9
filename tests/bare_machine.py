"""The pytest plugin that makes the quick suite the same on every machine.

Tests find only the basic programs of Linux on their PATH, whichever others are installed. They
therefore have no history from git, and no use for root's rights to mount or to create namespaces.
They also do not see the user's settings, such as a proxy, a time zone or a profile of the command
line. A test that skips itself fails, because it would run on some machines and not on others.
"""

import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest

_BASIC_PROGRAMS = ("bash", "cat", "env", "grep", "head", "sh", "sleep", "tail")
# The variables that begin with these names say how Python and pytest run here.
_KEPT_VARIABLES = ("LD_LIBRARY_PATH", "PYTEST_", "PYTHON", "TMPDIR")


@pytest.hookimpl(trylast=True)  # after pytest has read the settings of the terminal
def pytest_configure(config):
    if hasattr(config, "workerinput"):  # The workers of xdist inherit the environment.
        return
    home = Path(tempfile.mkdtemp(prefix="millstream-home-"))
    config.add_cleanup(lambda: shutil.rmtree(home))
    _link_basic_programs(home / "bin")
    kept = {name: value for name, value in os.environ.items() if name.startswith(_KEPT_VARIABLES)}
    os.environ.clear()
    os.environ.update(kept, HOME=str(home), PATH=str(home / "bin"), LANG="C.UTF-8", TZ="UTC")
    time.tzset()
    os.umask(0o022)


def _link_basic_programs(folder):
    folder.mkdir()
    for name in _BASIC_PROGRAMS:
        program = shutil.which(name)
        if program is None:
            raise pytest.UsageError(f"the tests need the program {name}")
        (folder / name).symlink_to(program)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return _failed_if_skipped((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _failed_if_skipped((yield))


def _failed_if_skipped(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = (
            f"{reason}\nThe quick suite has only the basic programs, and skips no test. "
            "Mark this test `slow`, or remove it from tests/smoke.toml."
        )
    return report
