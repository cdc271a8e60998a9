"""Makes the repository root importable (``tests.fakes``), and configures all tests."""

import gc
import logging
import os
import signal
import uuid

import pytest
from hypothesis import HealthCheck, settings

from millstream_server.local_cluster import process
from millstream_server.runtime.system.memory import collect_garbage_rarely
from tests.forked_nodes.launcher import Launcher

pytest_plugins = ["tests.batching.plugin", "tests.skips", "tests.suites", "tests.time_limits"]

# The background jobs of a shell ignore SIGINT, and their children would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure(config):
    """Hypothesis has no deadlines, because a busy machine must not fail a test. CI and the quick
    suite run the same examples each time. Elsewhere they are new each time, and a failure prints
    how to repeat it."""
    settings.register_profile(
        "millstream",
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        derandomize=bool(os.environ.get("CI")) or config.getoption("suite") == "quick",
        print_blob=True,
    )
    settings.load_profile("millstream")


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """The collected tests live until the end, so the garbage collector need not scan them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
        collect_garbage_rarely()


@pytest.fixture(scope="module", autouse=True)
def _frozen_survivors():
    """Modules that a file's tests have imported, and pytest's reports, also live until the end."""
    yield
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def _forked_nodes():
    """Fork the nodes that tests start, instead of importing the server in each of them."""
    launcher, spawn = Launcher(), process.spawn

    def fork_or_spawn(command, environment, log, outlive_parent):
        if outlive_parent or not launcher.can_fork(command, environment):
            return spawn(command, environment, log, outlive_parent)
        return launcher.fork(command, environment, log)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(process, "spawn", fork_or_spawn)
        yield
    launcher.close()


def _isolate_state_folder(tmp_path_factory):
    """Keep log handlers, ``ship`` and ``login`` away from the real home and from other tests."""
    with pytest.MonkeyPatch.context() as patch:
        folder = tmp_path_factory.getbasetemp() / f"state-{uuid.uuid4().hex}"
        patch.setenv("XDG_STATE_HOME", str(folder))
        yield


_state_of_test = pytest.fixture(_isolate_state_folder, autouse=True)
_state_of_module = pytest.fixture(_isolate_state_folder, autouse=True, scope="module")


def _restore_loggers():
    """A command that runs in the test's process configures the SDK's loggers. A handler that it
    leaves behind would write to the closed stderr of that test."""
    names = ("millstream", "millstream.reach", "millstream.offsets")
    saved = [(one, one.level, one.handlers[:]) for one in map(logging.getLogger, names)]
    yield
    for logger, level, handlers in saved:
        logger.setLevel(level)
        logger.handlers[:] = handlers


_loggers_of_test = pytest.fixture(_restore_loggers, autouse=True)
# The fixtures of a module also run commands, before those of its first test begin.
_loggers_of_module = pytest.fixture(_restore_loggers, autouse=True, scope="module")
