"""A worker process exits when it is idle, and when its broker dies."""

import asyncio
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.runtime.system.worker_process import LENGTH
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

# Sleeps for as many seconds as the task says, and returns its process id.
WORKER = """
import os, time
from millstream_server.runtime.system.worker_process import serve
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
        worker = subprocess.Popen([sys.executable, "-c", WORKER], stdin=theirs.fileno())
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
