"""A node raises its file descriptor limit, and logs when few descriptors are left."""

import subprocess
import sys

import pytest
from structlog.testing import capture_logs

from millstream_server.runtime.system.descriptors import DescriptorWatch
from millstream_server.runtime.system.platform import open_descriptors

pytestmark = pytest.mark.slow

PROGRAM = """
import resource
from millstream_server.runtime.system.platform import raise_descriptor_limit
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 200))
print(raise_descriptor_limit(), *resource.getrlimit(resource.RLIMIT_NOFILE))
"""


def test_the_soft_limit_is_raised_to_the_hard_one() -> None:
    run = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True
    )
    assert run.stdout.split() == ["200"] * 3


def test_it_warns_once_and_logs_when_enough_are_free_again() -> None:
    watch = DescriptorWatch()
    with capture_logs() as lines:
        for used in (10, 79, 80, 95, 100, 50, 50, 90):
            watch.check(used, 100)
    assert [(line["log_level"], line["open"]) for line in lines] == [
        ("warning", 80), ("info", 50), ("warning", 90),
    ]  # fmt: skip


def test_open_descriptors_are_counted() -> None:
    before = open_descriptors()
    with open("/dev/null"):
        assert open_descriptors() == before + 1
