"""The clients and the logging handler in every order of importing, forking and patching."""

import json
import re
import subprocess
import sys
import uuid
from importlib.util import find_spec
from itertools import permutations
from pathlib import Path

import pytest

from millstream import Consumer
from millstream.testing import Cluster
from tests.suites import cases

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed"),
]

_PROGRAM = Path(__file__).with_name("patching_program.py")
_ORDERS = [
    " ".join(steps)
    for steps in permutations(["import_sdk", "create", "use", "fork", "patch"])
    if steps.index("import_sdk") < steps.index("create") < steps.index("use")
    and steps.index("import_sdk") < steps.index("fork")
]
# gunicorn loads gevent in its master. A worker logs that it is booting, and then patches.
_GUNICORN = "load_gevent import_sdk create use fork log patch"
_WITHOUT_UVLOOP = "hide_uvloop import_sdk create log patch"
_QUICK = [
    _GUNICORN,
    _WITHOUT_UVLOOP,
    "import_sdk create use patch",
    "import_sdk patch create use fork",
]
# gevent 26.9 prints this at a fork if any thread started before its patch. It
# does so in programs without the SDK too.
_GEVENT_DEFECT = re.compile(
    r"Exception ignored in atfork callback <bound method _ForkHooks\.after_fork_in_child .*\n"
    r"Traceback .*\n(  .*\n)+"
    r"TypeError: _ThreadHandle\._set_done\(\) takes no keyword arguments\n"
)


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        # A host name makes the clients start threads for lookups.
        yield cluster.bootstrap_servers.replace("127.0.0.1", "localhost")


@pytest.mark.parametrize("order", cases(list(dict.fromkeys(_QUICK + _ORDERS)), default=_QUICK))
def test_clients_work_and_let_other_greenlets_run(address, order):
    topic = uuid.uuid4().hex
    command = [sys.executable, _PROGRAM, address, topic, *order.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert (done.returncode, _GEVENT_DEFECT.sub("", done.stderr)) == (0, ""), done.stderr

    expected = [f"use {number + 1}" for number in range(int(done.stdout))]
    messages = []
    with Consumer(f"{topic}.log", bootstrap_servers=address, auto_offset_reset="earliest") as lines:
        while expected[-1] not in messages:
            messages.append(json.loads(lines.poll(20).value)["message"])
    assert [message for message in messages if message != "booting"] == expected


_TWO_LOOPS = """
from gevent import monkey
monkey.patch_all()
import asyncio, gevent
from millstream.transport.event_loop import new_event_loop

async def yield_within_a_step():
    task = asyncio.current_task()
    gevent.sleep(0.01)
    assert asyncio.current_task() is task

loops = [new_event_loop(), new_event_loop()]
runs = [gevent.spawn(loop.run_until_complete, yield_within_a_step()) for loop in loops]
assert len(gevent.joinall(runs, timeout=20, raise_error=True)) == 2
"""


def test_a_task_runs_while_the_task_of_another_greenlets_loop_waits_through_gevent():
    command = [sys.executable, "-c", _TWO_LOOPS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert (done.returncode, done.stderr) == (0, "")
