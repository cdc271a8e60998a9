"""Greenlets and OS threads of the SDK in one process."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed"),
]

_PROGRAM = """
from queue import Empty
from millstream._threads import BackgroundThread, SimpleQueue
requests, responses = SimpleQueue(), SimpleQueue()

def echo():
    for item in iter(requests.get, None):
        responses.put(item)

thread = BackgroundThread(echo, "echo")
thread.start()
from gevent import monkey
monkey.patch_all()
import gevent

# An OS thread wakes a greenlet, although gevent has nothing else to wait for.
for number in range(500):
    requests.put(number)
    assert responses.get() == number
requests.put(None)
thread.join(30)
assert thread.has_finished

# The item of a greenlet that is killed goes to the next one.
first, second = gevent.spawn(responses.get), gevent.spawn(responses.get)
gevent.sleep(0)
first.kill(block=False)
responses.put("item")
assert second.get(timeout=30) == "item"

for timeout in (0, 0.01):
    try:
        responses.get(timeout=timeout)
    except Empty:
        print("empty")
"""


def test_no_item_and_no_wake_up_is_lost():
    command = [sys.executable, "-W", "ignore", "-c", _PROGRAM]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert (done.stderr, done.stdout) == ("", "empty\nempty\n")


_LOOKUPS = """
import asyncio
from gevent import monkey
from millstream._threads import BackgroundThread, SimpleQueue
from millstream.transport.resolver import resolve
ready, switches = SimpleQueue(), []

def look_up():
    loop = asyncio.new_event_loop()
    ready.put(None)
    while not monkey.is_module_patched("selectors"):
        loop.run_until_complete(asyncio.sleep(0.01))
    import greenlet
    greenlet.settrace(lambda *switch: switches.append(switch))
    for host in ("127.0.0.1", "localhost"):
        print(bool(loop.run_until_complete(resolve(host, 1))))
    greenlet.settrace(None)

thread = BackgroundThread(look_up, "lookups")
thread.start()
ready.get()
monkey.patch_all()
thread.join(30)
print(switches)
"""


def test_an_os_thread_resolves_names_without_switching_greenlets():
    """Otherwise the process may crash at its exit."""
    command = [sys.executable, "-W", "ignore", "-c", _LOOKUPS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert (done.stderr, done.stdout) == ("", "True\nTrue\n[]\n")


_HUBS = """
from gevent import monkey
monkey.patch_all()
import gevent, gevent.hub
from millstream._threads import BackgroundThread
hubs, create = [], gevent.hub.Hub.__init__
BackgroundThread.would_be_greenlet = staticmethod(lambda: False)
gevent.get_hub()
gevent.hub.Hub.__init__ = lambda hub: (hubs.append(hub), create(hub))[1]

for target in (int, gevent.sleep):
    thread = BackgroundThread(target, "work")
    thread.start()
    thread.join(30)
    print([hub.loop for hub in hubs])
"""


def test_an_os_thread_destroys_the_hub_that_it_used_and_creates_no_other():
    """Two threads that create gevent's first hubs at the same time fail with RecursionError."""
    command = [sys.executable, "-c", _HUBS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert (done.stderr, done.stdout) == ("", "[]\n[None]\n")
