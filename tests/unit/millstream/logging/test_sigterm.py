"""An unhandled SIGTERM loses no line, and otherwise acts as it does without the handler."""

import signal
import subprocess
import sys

import pytest

from tests.unit.millstream.logging.test_processes import cluster, program  # noqa: F401

pytestmark = pytest.mark.slow

# Only a flush sends the lines. ``terminate`` signals from another process, as Docker does.
_SETUP = """
import asyncio, hashlib, re, subprocess
handler = MillstreamHandler(topic, bootstrap_servers=address, flush_timeout=30, linger_ms=300)
logging.basicConfig(handlers=[handler], force=True)

def terminate():
    for number in range(20):
        logging.info("%d", number)
    subprocess.Popen(["sh", "-c", f"sleep 0.05; kill {os.getpid()}"])

def wait_for(condition):
    while not condition:
        time.sleep(0.01)
"""
_LINES = [str(number) for number in range(20)]


@pytest.fixture
def status_of(program):  # noqa: F811
    def run(code, before=""):
        with program.start(_SETUP + code, before=before) as process:
            try:
                _, errors = process.communicate(timeout=120)
            finally:
                process.kill()
        assert errors == ""
        assert program.messages()[:20] == _LINES
        return process.returncode

    return run


@pytest.mark.parametrize(
    "code",
    [
        "terminate(); time.sleep(600)",
        "terminate(); re.match('(a+)+b', 'a' * 100)",
        "terminate(); hashlib.pbkdf2_hmac('sha512', b'', b'', 2**31 - 1)",
        "terminate(); asyncio.run(asyncio.sleep(600))",
        "signal.signal(signal.SIGTERM, signal.SIG_DFL); terminate(); time.sleep(600)",
        "threading.Thread(target=terminate).start(); time.sleep(600)",
        "terminate()\nwhile True: logging.info('busy')",
    ],
    ids=["sleep", "holds the GIL", "ignores signals", "asyncio", "reset", "thread", "logging"],
)
def test_sigterm_kills_an_ordinary_program_after_its_lines_are_delivered(status_of, code):
    assert status_of(code) == -signal.SIGTERM


def test_sigterm_still_delivers_the_lines_after_a_consumer_has_handled_the_signals(status_of):
    code = """
from millstream._handlers.signals import on_stop_signals
with on_stop_signals(print, enabled=True):
    pass
threading.Thread(target=terminate).start()
time.sleep(600)
"""
    assert status_of(code) == -signal.SIGTERM


def test_sigterm_delivers_the_lines_of_a_program_with_gevent(status_of):
    pytest.importorskip("gevent")
    before = "from gevent import monkey\nmonkey.patch_all()"
    assert status_of("terminate(); time.sleep(600)", before) == -signal.SIGTERM


@pytest.mark.parametrize(
    "then",
    ["pass", "callable(previous) and previous(*args)", "signal.signal(signal.SIGTERM, previous)"],
    ids=["alone", "calls the previous handler", "restores the previous handler"],
)
def test_the_programs_own_sigterm_handler_decides_about_its_exit(status_of, then):
    code = f"""
stops = []
def stop(*args):
    {then}
    stops.append(None)
previous = signal.signal(signal.SIGTERM, stop)
assert previous is signal.SIG_DFL
terminate()
wait_for(stops)
time.sleep(0.5)
sys.exit(7)
"""
    assert status_of(code) == 7


def test_a_handler_that_chains_to_the_previous_one_still_stops_the_program(status_of):
    code = """
def stop(*args):
    handler.flush()
    if callable(previous):
        previous(*args)
    else:
        sys.exit(7)
previous = signal.signal(signal.SIGTERM, stop)
terminate()
time.sleep(3)
"""
    assert status_of(code) == 7


def test_sigterm_does_not_write_to_the_files_of_a_daemon_that_has_closed_all_others(tmp_path):
    code = """
import os, signal, sys, time
from millstream.logging import MillstreamHandler
MillstreamHandler(bootstrap_servers="127.0.0.1:1", spool=False)
time.sleep(0.2)
os.closerange(3, 100)
files = [open(sys.argv[1], "a") for _ in range(20)]
time.sleep(0.5)
signal.raise_signal(signal.SIGTERM)
time.sleep(600)
"""
    done = subprocess.run([sys.executable, "-c", code, tmp_path / "data"], timeout=120)
    assert (done.returncode, (tmp_path / "data").read_text()) == (-signal.SIGTERM, "")


def test_asyncios_sigterm_handler_decides_about_the_exit(status_of):
    code = """
async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    terminate()
    await stop.wait()
asyncio.run(main())
"""
    assert status_of(code) == 0


def test_a_stalled_producer_does_not_hold_back_the_lines_or_other_producers(status_of):
    code = """
from millstream._client.process_exit import watch_exit
class Stalled:
    def on_exit(self):
        both.wait()
        wait_for(closed)
        os._exit(7)
both, closed, on_exit = threading.Barrier(2), [], handler.on_exit
handler.on_exit = lambda **options: (on_exit(**options), closed.append(None))
clients = [Stalled(), Stalled()]
for client in clients:
    watch_exit(client, even_if_killed=True)
terminate()
time.sleep(600)
"""
    assert status_of(code) == 7


def test_terminating_a_new_child_kills_it_and_not_its_parent(status_of):
    code = """
for number in range(20):
    logging.info("%d", number)
    child = context.Process(target=time.sleep, args=(600,))
    child.start()
    child.terminate()
    child.join()
    assert child.exitcode == -signal.SIGTERM
"""
    assert status_of(code) == 0


def test_the_first_process_of_a_container_keeps_running_and_loses_no_line_to_sigkill(status_of):
    code = """
from millstream._client import process_exit as hooks, sigterm
from millstream.logging.process_exit import process_exit
hooks.ignores_sigterm = sigterm.ignores_sigterm = lambda: True
signal.raise_signal(signal.SIGTERM)
while not process_exit.has_closed_for_good:
    time.sleep(0.01)
handler = MillstreamHandler(topic, bootstrap_servers=address, flush_timeout=30)
logging.basicConfig(handlers=[handler], force=True)
for number in range(20):
    logging.info("%d", number)
signal.raise_signal(signal.SIGKILL)
"""
    assert status_of(code) == -signal.SIGKILL
