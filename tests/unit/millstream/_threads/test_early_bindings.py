"""No module of the SDK keeps an object that gevent replaces later."""

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed"),
]

_PROGRAM = Path(__file__).with_name("early_bindings_program.py")
# Greenlets may share these, because none of them lets another greenlet run while it uses one.
_HARMLESS = {
    "millstream.celery._shared_brokers.brokers._lock",
    "millstream.record.compression._thread",
}
_PLANTED = """
import threading, time
from queue import SimpleQueue

class State(threading.local):
    pass

class Registry:
    def __init__(self):
        self.lock = threading.Lock()

registry = Registry()

def pause(sleep=time.sleep):
    sleep(1)
"""


def test_only_planted_mistakes_are_bound_at_import(tmp_path):
    (tmp_path / "millstream_planted.py").write_text(_PLANTED)
    done = subprocess.run(
        [sys.executable, _PROGRAM, "millstream_planted"],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=50,
    )
    assert done.returncode == 0, done.stderr
    planted = ["SimpleQueue", "State", "registry.lock", "pause.0"]
    found = [name for name in done.stdout.split() if name not in _HARMLESS]
    assert found == [f"millstream_planted.{name}" for name in planted], (
        "look these names up at each use, or use millstream._threads"
    )
