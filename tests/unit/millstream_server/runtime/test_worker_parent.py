"""Workers fork from one parent, and no process outlives its broker."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.system import worker_launcher
from millstream_server.runtime.system.worker_pool import WorkerPool
from tests.cluster.process_status import children, rss_megabytes
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

# Evaluates each task as an expression.
PROBE = """
import json, os, random, sys, threading, time
from millstream_server.runtime.system.worker_process import serve
IMPORTED_BY = os.getpid()
def main():
    serve(lambda task: json.dumps(eval(task)).encode())
if __name__ == "__main__":
    main()
"""
MODULES = {
    "probe": PROBE,
    "threaded": PROBE + "threading.Thread(target=time.sleep, args=(600,), daemon=True).start()",
    "endless": "import time; STEPS = iter(lambda: time.sleep(0.01), 1)",
    "complete": PROBE
    + "import millstream_server.search.worker, millstream_server.sealing.worker.process\n"
    + "import millstream_server.policies.rewriting.worker\n"
    + "import millstream_server.parser_service.trial.worker",
}
IDS = "os.getpid(), os.getppid()"
BROKER = """
import asyncio, ctypes, json, os, signal
from millstream_server.runtime.system.worker_pool import WorkerPool
pool = WorkerPool("test", "probe", 1, 0)
run = asyncio.Runner().run
worker, parent = json.loads(run(pool.submit(b"os.getpid(), os.getppid()")))
os.kill(worker, signal.SIGSTOP)
"""


@pytest.fixture(autouse=True)
def _modules(tmp_path, monkeypatch):
    for name, text in MODULES.items():
        (tmp_path / f"{name}.py").write_text(text)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")


@pytest.fixture
async def new_pool():
    pools = []

    def create(module="probe", niceness=0, **options):
        pools.append(WorkerPool("test", module, 1, niceness, **options))
        return pools[-1]

    yield create
    for pool in pools:
        await pool.close()


async def ask(pool, expression):
    return json.loads(await pool.submit(expression.encode()))


def exists(pid):
    return Path(f"/proc/{pid}").exists()


def is_running(pid):
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


async def test_pools_share_a_parent_until_the_last_one_closes(new_pool):
    first, second = new_pool(), new_pool()
    _, parent = await ask(first, IDS)
    worker, importer = await ask(second, "os.getpid(), IMPORTED_BY")
    assert importer == parent
    assert await ask(first, "random.random()") != await ask(second, "random.random()")
    await first.close()
    assert children(parent) == [worker]
    await second.close()
    assert not any(map(exists, (worker, parent)))


@pytest.mark.parametrize("can_fork", [True, False])
async def test_a_worker_has_its_own_priority_command_and_socket(new_pool, monkeypatch, can_fork):
    monkeypatch.setattr(worker_launcher, "CAN_FORK", can_fork)
    await ask(new_pool(niceness=9), IDS)
    worker, _ = await ask(new_pool(niceness=3), IDS)
    folder = Path(f"/proc/{worker}")
    assert os.getpriority(os.PRIO_PROCESS, worker) == min(19, os.nice(0) + 3)
    assert os.sched_getscheduler(worker) == os.SCHED_BATCH
    assert (folder / "oom_score_adj").read_text() == "1000\n"
    assert (folder / "cmdline").read_text().rstrip("\0").endswith("\0-m\0probe")
    assert sorted(os.listdir(folder / "fd")) == ["0", "1", "2"]


async def test_the_real_modules_and_their_warm_up_leave_the_parent_able_to_fork(new_pool):
    warm_up = "millstream_server.search.warm_up"
    state = f"IMPORTED_BY == os.getppid(), sys.modules['{warm_up}'].STEPS.gi_frame is None"
    assert await ask(new_pool("complete", warm_up=warm_up), state) == [True, False]
    assert await ask(new_pool("complete", warm_up=warm_up), state) == [True, True]


async def test_the_worker_of_a_parent_with_threads_starts_as_a_new_program(new_pool):
    assert await ask(new_pool("threaded"), "IMPORTED_BY == os.getpid()")


async def test_a_worker_does_not_wait_for_the_warm_up_of_another(new_pool):
    _, parent = await ask(new_pool(), IDS)
    warming = new_pool(warm_up="endless")
    waiting = asyncio.create_task(ask(warming, IDS))
    await asyncio.sleep(0)
    assert await ask(new_pool(), "os.getppid()") == parent
    await warming.close()
    with pytest.raises(ServiceError, match="stopping"):
        await waiting


async def test_a_module_that_cannot_be_imported_spares_the_other_workers(new_pool):
    pool = new_pool()
    ids = await ask(pool, IDS)
    with pytest.raises(ServiceError, match="exited with code 1"):
        await ask(new_pool("no_such_module"), IDS)
    assert await ask(pool, IDS) == ids


async def test_a_parent_exits_after_its_last_worker_and_is_replaced(new_pool, monkeypatch):
    monkeypatch.setattr(worker_launcher, "_PARENT_IDLE_S", 0)
    lasting = new_pool()
    worker, parent = await ask(lasting, IDS)
    await ask(new_pool(idle_s=0), IDS)
    await until(lambda: children(parent) == [worker])
    assert await ask(lasting, IDS) == [worker, parent]
    lasting.restart()
    await until(lambda: not exists(parent))
    assert await ask(lasting, "os.getppid()") != parent


async def test_a_killed_parent_takes_its_workers_along_and_fails_only_running_tasks(new_pool):
    idle = new_pool()
    worker, parent = await ask(idle, IDS)
    with pytest.raises(ServiceError, match="exited with code -9"):
        await ask(new_pool(), f"os.kill({parent}, 9), time.sleep(600)")
    await until(lambda: not (is_running(worker) or exists(parent)))
    assert await ask(idle, "os.getppid()") != parent


async def test_a_stuck_parent_is_replaced(new_pool, monkeypatch):
    monkeypatch.setattr(worker_launcher, "_EXIT_TIMEOUT_S", 0.01)
    pool = new_pool()
    _, parent = await ask(pool, IDS)
    os.kill(parent, signal.SIGSTOP)
    pool.restart()
    await until(lambda: not exists(parent))
    assert await ask(pool, "os.getppid()") != parent


def output_of_broker(statements):
    command = [sys.executable, "-c", "\n".join([BROKER, *statements])]
    return subprocess.run(command, stdout=subprocess.PIPE, timeout=LIMIT_S, check=False).stdout


async def test_a_killed_broker_leaves_no_process():
    output = output_of_broker(["print(worker, parent, flush=True)", "os.kill(os.getpid(), 9)"])
    worker, parent = map(int, output.split())
    await until(lambda: not (is_running(worker) or is_running(parent)))


def test_the_first_process_of_a_container_reaps_the_workers_of_a_killed_parent():
    statements = [
        "ctypes.CDLL(None).prctl(36, 1)  # PR_SET_CHILD_SUBREAPER",
        "os.kill(parent, 9)",
        "run(pool.close())",
        "print(os.path.exists(f'/proc/{worker}'))",
    ]
    assert output_of_broker(statements).endswith(b"False\n")


async def test_an_idle_worker_returns_its_free_memory(new_pool):
    pool = new_pool()
    worker, _ = await ask(pool, IDS)
    before_mb = rss_megabytes(worker)
    await ask(pool, "len([b'x' * 1_000_000 for _ in range(60)]), time.sleep(0.03)")
    await until(lambda: rss_megabytes(worker) < before_mb + 20)


@pytest.fixture
def use_memory(tmp_path, monkeypatch):
    """Gives the workers a cgroup of 1 GiB. The result sets the part of it that is in use."""

    def use(part):
        (tmp_path / "next").write_text(f"anon {int(part * 2**30)}\nfile {2**30}\n")
        (tmp_path / "next").replace(tmp_path / "memory.stat")

    (tmp_path / "memory.max").write_text(f"{2**30}\n")
    use(0.8)
    monkeypatch.setattr(worker_launcher, "memory_cgroups", lambda: [tmp_path])
    return use


async def test_the_largest_worker_fails_its_task_before_the_memory_limit(
    new_pool, use_memory, tmp_path
):
    small, large = new_pool(), new_pool()
    spared, parent = await ask(small, IDS)
    await ask(large, "globals().update(held=b'x' * 50_000_000)")
    started = tmp_path / "started"
    running = asyncio.create_task(ask(large, f"os.mkdir('{started}'), time.sleep(600)"))
    await until(started.exists)
    # The guard reads this pipe once, so the usage falls with the first worker's exit.
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "pipe").replace(tmp_path / "memory.stat")
    with await asyncio.to_thread(open, tmp_path / "memory.stat", "w") as stat:
        use_memory(0.8)
        stat.write(f"anon {int(0.5 * 2**30)}\nshmem {int(0.4 * 2**30)}\n")
    with pytest.raises(ServiceError, match="a test worker ran out of memory"):
        await running
    assert await ask(small, IDS) == [spared, parent]
    assert await ask(large, "os.getppid()") == parent


async def test_workers_are_killed_until_enough_memory_is_free(new_pool, use_memory):
    pools = [new_pool(), new_pool()]
    workers = [await ask(pool, "os.getpid()") for pool in pools]
    use_memory(0.9)
    await until(lambda: not any(map(is_running, workers)))
    use_memory(0.8)
    assert [await ask(pool, "1") for pool in pools] == [1, 1]
