"""A pytest plugin that stops the hangs which pytest-timeout misses.

pytest-timeout raises one exception from a signal handler, and cancels its timer when a test fails.
That does not stop a ``finally`` block or a teardown that hangs after a failure, a test whose
background task receives the exception, a call that blocks in C, or a thread that prevents the exit.
"""

import faulthandler
import os
import signal

import pytest
from pytest_timeout import Settings, is_debugging

# After the timeout, the exception is raised again this often.
_REPEAT_S = 30
# If this many exceptions do not stop the test, the process prints all stacks and exits.
_REPEATS_MAX = 4
_STDERR = pytest.StashKey[int]()
_SETTINGS = pytest.StashKey[Settings]()


def pytest_sessionstart(session):
    # While a test runs, stderr is captured, and would be lost at the exit.
    session.config.stash[_STDERR] = os.dup(2)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item, settings):
    result = yield
    item.stash[_SETTINGS] = item.config.stash[_SETTINGS] = settings
    if settings.method == "signal":
        signal.setitimer(signal.ITIMER_REAL, settings.timeout, _repeat_s(settings))
    _schedule_exit(item.config, settings)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_timeout_cancel_timer():
    faulthandler.cancel_dump_traceback_later()
    return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item):
    """Give the teardown a timeout of its own."""
    settings = item.stash.get(_SETTINGS, None)
    if settings is not None and not settings.func_only:
        item.config.hook.pytest_timeout_cancel_timer(item=item)
        item.config.hook.pytest_timeout_set_timer(item=item, settings=settings)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session):
    """Limit the teardown after an interrupted run, and the wait for threads at the exit."""
    settings = session.config.stash.get(_SETTINGS, None)
    # A worker of xdist stays until all workers have finished, and is then stopped by xdist.
    if settings is not None and not hasattr(session.config, "workerinput"):
        _schedule_exit(session.config, settings)


def _repeat_s(settings):
    return min(_REPEAT_S, settings.timeout)


def _schedule_exit(config, settings):
    seconds = settings.timeout + _REPEATS_MAX * _repeat_s(settings)
    if not is_debugging():
        faulthandler.dump_traceback_later(seconds, exit=True, file=config.stash[_STDERR])
