"""A worker process sends the records of a producer that it has not closed."""

import subprocess
import sys

import pytest

from tests.fakes.broker import FakeCluster
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow

PROGRAM = """
import multiprocessing, sys
from concurrent.futures import ProcessPoolExecutor
from millstream import Producer

def work(name):
    producer = Producer(bootstrap_servers=sys.argv[1], linger_ms=60_000)
    producer.send("t", name)

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[2])
    child = context.Process(target=work, args=["process"])
    child.start()
    child.join()
    with ProcessPoolExecutor(1, context) as executor:
        executor.submit(work, "executor").result()
    pool = context.Pool(1)
    pool.apply(work, ["closed pool"])
    pool.close()
    pool.join()
    with context.Pool(1) as pool:
        pool.apply(work, ["terminated pool"])
"""


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_worker_sends_its_buffered_records_at_its_exit(tmp_path, method):
    (program := tmp_path / "program.py").write_text(PROGRAM)
    with FakeCluster() as cluster:
        cluster.create_topic("t")
        command = [sys.executable, program, cluster.bootstrap, method]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=4 * LIMIT_S, check=True
        )
        assert cluster.values("t") == [b"process", b"executor", b"closed pool", b"terminated pool"]
    assert done.stderr.count("exiting with undelivered records (1)") >= 4
    assert "Traceback" not in done.stderr


TERMINATED_WHILE_LOGGING = """
import logging, multiprocessing, os, signal, sys, time
from millstream import Producer

class Terminating(logging.Handler):
    has_signalled = False

    def emit(self, record):
        if not self.has_signalled:
            self.has_signalled = True
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(0.1)

def work():
    logging.getLogger().addHandler(Terminating())
    producers = [Producer(bootstrap_servers=sys.argv[1], linger_ms=60_000) for _ in range(2)]
    for producer in producers:
        producer.send("t", "last")

if __name__ == "__main__":
    child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    child.start()
    child.join()
"""


def test_sigterm_does_not_stop_a_worker_that_is_already_sending_its_last_records(tmp_path):
    (program := tmp_path / "program.py").write_text(TERMINATED_WHILE_LOGGING)
    with FakeCluster() as cluster:
        cluster.create_topic("t")
        command = [sys.executable, program, cluster.bootstrap]
        subprocess.run(command, timeout=4 * LIMIT_S, check=True)
        assert cluster.values("t") == [b"last"] * 2
