"""A worker process exits when it is idle, and when its broker dies."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.system import worker_pool
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.runtime.system.worker_process import LENGTH
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

# Sleeps for as many seconds as the task says, and returns its process id.
WORKER = """
import os, time
from millstream_server.runtime.system.worker_process import serve
def main():
    serve(lambda task: time.sleep(int(task)) or b"%d" % os.getpid())
"""


async def test_an_idle_worker_exits_and_is_replaced_on_demand(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sleeper.py").write_text(WORKER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    pool = WorkerPool("test", "sleeper", 1, niceness=0, idle_s=0.01)
    pid = int(await pool.submit(b"0"))
    await until(lambda: not Path(f"/proc/{pid}").exists())
    assert int(await pool.submit(b"0")) != pid
    await pool.close()


def test_a_worker_abandons_its_task_when_the_broker_dies() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        worker = subprocess.Popen([sys.executable, "-c", WORKER + "main()"], stdin=theirs.fileno())
        ours.sendall(LENGTH.pack(3) + b"600")
    try:
        assert worker.wait(LIMIT_S) == 0
    finally:
        worker.kill()


async def test_a_restart_ends_idle_and_busy_workers_without_failing_a_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sleeper.py").write_text(WORKER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    pool = WorkerPool("test", "sleeper", 1, niceness=0)
    busy = asyncio.create_task(pool.submit(b"0"))
    await asyncio.sleep(0)
    pool.restart()
    first, idle = int(await busy), int(await pool.submit(b"0"))
    assert first != idle
    pool.restart()
    await until(lambda: not Path(f"/proc/{idle}").exists())
    await pool.close()


# Adds each task to a file, and exits or returns its process id.
RECORDER = """
import os
from millstream_server.runtime.system.worker_process import serve
def run(task):
    with open(os.environ["TASKS"], "ab") as file:
        file.write(task.strip() + b" ")
    return os._exit(3) if task == b"exit" else b"%d" % os.getpid()
def main():
    serve(run)
"""


@pytest.fixture
async def recorders(tmp_path, monkeypatch):
    (tmp_path / "recorder.py").write_text(RECORDER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("TASKS", str(tmp_path / "tasks"))
    pool = WorkerPool("test", "recorder", 1, 0)
    yield pool
    await pool.close()


async def test_a_larger_pool_starts_queued_tasks_and_a_smaller_one_ends_idle_workers(recorders):
    first = int(await recorders.submit(b"first"))
    await signal_and_wait(first, signal.SIGSTOP)
    blocked = asyncio.create_task(recorders.submit(b"blocked"))
    queued = asyncio.create_task(recorders.submit(b"queued"))
    await asyncio.sleep(0)
    recorders.resize(2)
    await until(queued.done)
    second = int(await queued)
    os.kill(first, signal.SIGCONT)
    assert int(await blocked) == first
    recorders.resize(1)
    await until(lambda: not Path(f"/proc/{second}").exists())
    assert int(await recorders.submit(b"last")) == first


async def signal_and_wait(pid: int, number: signal.Signals) -> None:
    os.kill(pid, number)
    await until(lambda: Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] in "TZ")


async def test_a_killed_idle_worker_is_replaced_without_failing_a_task(recorders, tmp_path):
    pid = int(await recorders.submit(b"first"))
    await signal_and_wait(pid, signal.SIGKILL)
    assert int(await recorders.submit(b"second")) != pid
    assert (tmp_path / "tasks").read_text() == "first second "


@pytest.mark.parametrize("size_bytes", [10, 4_000_000], ids=["buffered", "still being sent"])
async def test_a_task_that_its_killed_worker_has_not_read_runs_on_another(recorders, size_bytes):
    pid = int(await recorders.submit(b"first"))
    await signal_and_wait(pid, signal.SIGSTOP)
    asyncio.get_running_loop().call_later(0.05, os.kill, pid, signal.SIGKILL)
    assert int(await recorders.submit(b"second".ljust(size_bytes))) != pid


@pytest.mark.parametrize("finishes", [False, True])
async def test_a_worker_is_replaced_unless_it_finishes_its_cancelled_task(
    recorders, monkeypatch, finishes
):
    monkeypatch.setattr(worker_pool, "CANCELLED_S", LIMIT_S if finishes else 0)
    pid = int(await recorders.submit(b"first"))
    await signal_and_wait(pid, signal.SIGSTOP)
    cancelled = asyncio.create_task(recorders.submit(b"cancelled"))
    await until(lambda: not recorders._waiting)
    cancelled.cancel()
    if finishes:
        os.kill(pid, signal.SIGCONT)
    assert (int(await recorders.submit(b"last")) == pid) == finishes


async def test_a_task_that_kills_its_worker_fails_and_is_not_repeated(recorders, tmp_path):
    await recorders.submit(b"first")
    with pytest.raises(ServiceError, match="exited with code 3"):
        await recorders.submit(b"exit")
    assert (tmp_path / "tasks").read_text() == "first exit "


async def test_a_worker_that_exits_at_its_start_fails_the_task():
    pool = WorkerPool("test", "no_such_module", 1, niceness=0)
    with pytest.raises(ServiceError, match="a test worker exited"):
        await pool.submit(b"first")
    await pool.close()
