"""The pytest plugin of ``make test NAME=unit``: fails a test that starts a process."""

import sys

import pytest

from tests.fakes.events import Events

_EVENTS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}
_started = []


def _record(event, arguments):
    if event in _EVENTS:
        _started.append(arguments[:2] or event)


def pytest_collection_finish():
    # All tests share one process of protoc, which would be blamed on the first test that needs it.
    Events().orders("PROTOBUF")
    sys.addaudithook(_record)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown():
    result = yield
    started = _started.copy()
    _started.clear()
    if started:
        pytest.fail(f"a test that starts a process needs the mark `slow`: {started}", pytrace=False)
    return result
