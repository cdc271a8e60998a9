"""The SDK changes the application's process only when the application asks for it."""

import subprocess
import sys

import pytest

from millstream.testing import Cluster

pytestmark = pytest.mark.slow

_PROGRAM = """
import asyncio, gc, logging, os, signal, socket, sys, threading, warnings

def state():
    loggers = map(logging.getLogger, ("", "asyncio", "hpack.hpack", "hpack.table"))
    return {
        "loggers": [(set(vars(log)), log.level, log.handlers + log.filters) for log in loggers],
        "logging": (logging.getLoggerClass(), logging.getLogRecordFactory()),
        "signals": list(map(signal.getsignal, signal.valid_signals())),
        "hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook),
        "interpreter": (gc.isenabled(), gc.get_threshold(), sys.getswitchinterval()),
        "environment": dict(os.environ),
        "warnings": list(warnings.filters),
        "sockets": socket.getdefaulttimeout(),
        "malloc": "mallopt" in symbols,
    }

symbols = set()
sys.addaudithook(lambda event, args: event == "ctypes.dlsym" and symbols.add(args[1]))
before = state()
from millstream import *
from millstream.logging import MillstreamHandler
assert threading.active_count() == 1
settings = {"bootstrap_servers": sys.argv[1]}
exec(sys.argv[2])
print(*(name for name, value in state().items() if value != before[name]))
"""
_USE_CLIENTS = """
with Producer(**settings) as producer, Admin(**settings) as admin:
    producer.send_and_wait("logs", b"line")
    admin.list_topics()
with Consumer("logs", auto_offset_reset="earliest", **settings) as consumer:
    next(iter(consumer))
"""


@pytest.fixture(scope="module")
def servers():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("code", "changes"),
    [
        pytest.param("", [], id="import"),
        pytest.param(_USE_CLIENTS, [], id="clients"),
        pytest.param("Producer(tune_malloc=True, **settings).close()", ["malloc"], id="tuning"),
        pytest.param("MillstreamHandler(**settings)", ["loggers"], id="handler"),
    ],
)
def test_the_process_changes_only_on_request(servers, code, changes, monkeypatch):
    for name in ("MALLOC_MMAP_THRESHOLD_", "MALLOC_TRIM_THRESHOLD_"):
        monkeypatch.delenv(name, raising=False)
    command = [sys.executable, "-c", _PROGRAM, servers, code]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout.split()) == (0, changes), done.stderr
