"""Ctrl-C ends every blocking call at once, and the program with it."""

import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fakes.broker import FakeCluster, Fault

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
_WAITS = {
    "result": "p.send('t', b'x').result()",
    "flush": "p.send('t', b'x'); p.flush()",
    "room": "[p.send('t', b'x' * 1000) for _ in range(100)]",
    "poll": "p.produce('t', b'x', on_delivery=print); p.poll(100)",
    "loop": "import itertools; [p.send('t', b'x') for _ in itertools.count() if not p.poll()]",
}
_PROGRAM = """
import sys
import threading
from millstream import Producer
try:
    with Producer(bootstrap_servers=sys.argv[1], buffer_memory=16384, batch_size=4096) as p:
        p.partitions_for('t')
        print('ready', flush=True)
        {call}
except KeyboardInterrupt:
    sys.exit(130)
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as running:
        running.create_topic("t")
        # Nothing is ever answered.
        running.always = Fault(hold=threading.Event())
        yield running


@pytest.mark.parametrize("wait", sorted(_WAITS))
def test_ctrl_c_ends_a_blocking_call(cluster: FakeCluster, wait: str) -> None:
    program = subprocess.Popen(
        [sys.executable, "-c", _PROGRAM.format(call=_WAITS[wait]), cluster.bootstrap],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
    )
    try:
        assert program.stdout is not None
        assert program.stdout.readline() == b"ready\n"
        time.sleep(0.3)  # let it get into the wait; the assertion holds either way
        program.send_signal(signal.SIGINT)
        # By itself it would wait for a minute and longer.
        assert program.wait(timeout=30) == 130
    finally:
        program.kill()
        program.communicate()


def test_a_program_that_forgets_to_close_still_ends(cluster: FakeCluster) -> None:
    code = (
        "import sys; from millstream import Producer;"
        "p = Producer(bootstrap_servers=sys.argv[1]); p.send('t', b'x'); print('end')"
    )
    done = subprocess.run(
        [sys.executable, "-c", code, cluster.bootstrap], capture_output=True, timeout=20, cwd=ROOT
    )
    assert (done.returncode, done.stdout) == (120, b"end\n")  # The record is lost.


_HANDLER = """
import os, signal, sys, threading
from millstream import Producer
p = Producer(bootstrap_servers=sys.argv[1], batch_size=4096)
p.send_and_wait('t', b'first')
stopping = threading.Event()
def send():
    while not stopping.is_set():
        p.send('t', b'thread')
worker = threading.Thread(target=send)
worker.start()
def stop(number, frame):
    stopping.set()
    worker.join()  # it may wait for the very send that this handler interrupts
    p.send_and_wait('t', b'last')
    left = p.flush(10)
    p.close(10)
    print(left, flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, stop)
print('ready', flush=True)
while True:
    p.send('t', b'main')
"""


def test_a_signal_handler_may_send_flush_and_close_at_any_moment() -> None:
    with FakeCluster(1) as running:
        running.create_topic("t")
        for round_ in range(6):
            program = subprocess.Popen(
                [sys.executable, "-c", _HANDLER, running.bootstrap],
                stdout=subprocess.PIPE,
                text=True,
                cwd=ROOT,
            )
            assert program.stdout is not None
            assert program.stdout.readline() == "ready\n"
            time.sleep(0.05 + 0.013 * round_)
            program.send_signal(signal.SIGTERM)
            try:
                assert program.communicate(timeout=30)[0] == "0\n"
            finally:
                program.kill()
        assert running.values("t", 0).count(b"last") == 6


def test_what_a_program_forgets_to_wait_for_is_sent_at_its_end_and_told() -> None:
    code = (
        "import sys; from millstream import Producer;"
        "p = Producer(bootstrap_servers=sys.argv[1], linger_ms=5000);"
        "[p.send('t', b'%d' % n) for n in range(1000)]"
    )
    with FakeCluster(1) as running:
        running.create_topic("t")
        done = subprocess.run(
            [sys.executable, "-c", code, running.bootstrap],
            capture_output=True,
            text=True,
            timeout=30,
            cwd=ROOT,
        )
        assert done.returncode == 0
        assert "undelivered records (1000); sending them now" in done.stderr
        assert len(running.values("t", 0)) == 1000
