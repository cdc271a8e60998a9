"""The SDK's workers, against real nodes and as real processes."""

import asyncio
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from datetime import timedelta

import grpc
import pytest

from millstream import (
    Admin,
    AsyncProducer,
    AsyncQueueConsumer,
    Consumer,
    InvalidRequestError,
    NewTopic,
    Producer,
    QueueConsumer,
    UnavailableError,
)
from millstream.record import queue_headers
from millstream.testing import Cluster
from millstream.v1.queue_service_pb2 import DescribeQueueRequest
from millstream.v1.queue_service_pb2_grpc import QueueServiceStub
from millstream_server.local_cluster import ReservedPorts
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow


class Jobs:
    """A new topic with one partition, and the queue of the same name."""

    def __init__(self, address: str, **configs: str) -> None:
        self.address = address
        self.name = f"jobs-{uuid.uuid4().hex[:8]}"
        with Admin(bootstrap_servers=address) as admin:
            admin.create_topics([NewTopic(self.name, 1, configs=configs)])

    def send(self, *values: str, **options) -> None:
        with Producer(bootstrap_servers=self.address) as producer:
            for value in values:
                producer.send(self.name, value, **options)

    def consumer(self, kind=QueueConsumer, **arguments):
        return kind(self.name, group=self.name, bootstrap_servers=self.address, **arguments)

    def describe(self):
        with grpc.insecure_channel(self.address) as channel:
            stub, request = QueueServiceStub(channel), DescribeQueueRequest(group_id=self.name)

            def attempt():
                with suppress(grpc.RpcError):  # The coordinator is changing.
                    return stub.DescribeQueue(request).queue

            return wait_until(attempt, "a description", pause_s=0.2)

    def dead_letter(self):
        with Consumer(
            f"{self.name}.failed", bootstrap_servers=self.address, auto_offset_reset="earliest"
        ) as consumer:
            return consumer.poll(LIMIT_S)

    @contextmanager
    def program(self, code: str, **arguments):
        """Run a program in which ``queue`` is a consumer, and kill it if it outlives the test."""
        arguments |= {"group": self.name, "bootstrap_servers": self.address}
        begin = "import os, sys, time, millstream\n"
        begin += f"queue = millstream.QueueConsumer({self.name!r}, **{arguments!r})\n"
        command = [sys.executable, "-u", "-c", begin + textwrap.dedent(code)]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as process:
            try:
                yield process
            finally:
                process.kill()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(auto_create_topics_enable=False) as running:
        yield running


@pytest.fixture
def jobs(cluster) -> Jobs:
    return Jobs(cluster.bootstrap_servers)


def test_jobs_wait_for_their_lingering_records_but_the_worker_does_not(jobs):
    jobs.send("first", "second", "last")
    results = Jobs(jobs.address)
    options = {"linger_ms": 3_600_000, "delivery_timeout_ms": 7_200_000}
    starts = []
    with Producer(bootstrap_servers=jobs.address, **options) as producer, jobs.consumer() as queue:

        def handler(job):
            producer.send(results.name, job.value)
            if job.value == b"last":
                starts.append(jobs.describe().partitions[0].start_offset)
                producer.flush()
                queue.stop()

        queue.process(handler)
    assert [*starts, jobs.describe().partitions[0].start_offset] == [0, 3]


def test_records_of_an_aborted_transaction_do_not_fail_the_job(cluster, jobs):
    jobs.send("work")
    results = Jobs(cluster.bootstrap_servers)
    options = {"transactional_id": jobs.name, "linger_ms": 60_000, "delivery_timeout_ms": 120_000}
    with Producer(bootstrap_servers=jobs.address, **options) as producer, jobs.consumer() as queue:

        def handler(_job):
            queue.stop()
            with suppress(ValueError), producer.transaction():
                producer.send(results.name, "first try")
                raise ValueError
            with producer.transaction():
                producer.send(results.name, "second try")

        queue.process(handler)
    assert jobs.describe().partitions[0].start_offset == 1


def test_a_failing_job_becomes_a_dead_letter_with_its_error(jobs):
    jobs.send("bad", key="k", headers={"trace": "1", "empty": None})
    attempts = []
    with jobs.consumer(max_attempts=3, retry_delay=0.01) as queue:

        def handler(job):
            attempts.append(job.attempt)
            assert (job.key, job.headers) == (b"k", (("trace", b"1"), ("empty", None)))
            if job.attempt == 3:
                queue.stop()
            raise KeyError("address")

        queue.process(handler, concurrency=8)
    letter = jobs.dead_letter()
    headers = dict(letter.headers)
    assert attempts == [1, 2, 3]
    assert (letter.value, headers["trace"]) == (b"bad", b"1")
    assert headers[queue_headers.ERROR] == b"KeyError: 'address'"
    assert headers[queue_headers.ATTEMPTS] == b"3"


def test_a_restarted_worker_keeps_the_choice_to_discard(jobs):
    with jobs.consumer(dead_letters=None):
        pass
    jobs.send("bad")
    with jobs.consumer() as queue:
        queue.receive()[0].reject()
    wait_until(lambda: jobs.describe().partitions[0].discarded == 1, pause_s=0.1)


def test_a_worker_waits_for_its_topic(cluster):
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    with QueueConsumer("later", group="early", **servers) as queue, Admin(**servers) as admin:
        assert queue.receive(timeout=0) == []
        admin.create_topics([NewTopic("later", 1)])
        with Producer(**servers) as producer:
            producer.send("later", "first")
        assert queue.receive(timeout=LIMIT_S)[0].value == b"first"
        assert admin.describe_topics(["later.failed"])


def test_a_cluster_that_is_down_at_the_start_is_reported():
    with ReservedPorts() as ports:
        address = f"127.0.0.1:{ports.take_all([0])[0]}"
        queue = QueueConsumer("t", group="g", bootstrap_servers=address, default_api_timeout_ms=300)
        with pytest.raises((UnavailableError, TimeoutError), match=address), queue:
            pass


async def test_an_async_token_callback_runs_on_the_applications_loop(jobs):
    loops = []

    async def token():
        loops.append(asyncio.get_running_loop())
        return "ignored-without-security"

    async with jobs.consumer(AsyncQueueConsumer, token_callback=token):
        assert loops == [asyncio.get_running_loop()]


# --- delays


def test_a_delayed_job_waits_for_its_time():
    with Cluster() as cluster:
        jobs = Jobs(cluster.bootstrap_servers)
        jobs.send("later", delay=timedelta(days=1), headers={queue_headers.NOT_BEFORE: "0"})
        jobs.send("now", delay=0)
        with jobs.consumer() as queue:
            (job,) = queue.receive(2)
            assert (job.value, job.headers) == (b"now", ())
            job.accept()
            cluster.advance(timedelta(days=1, minutes=1))
            (job,) = queue.receive(2, LIMIT_S)
            assert (job.value, job.attempt, len(job.headers)) == (b"later", 1, 1)


async def test_a_delay_must_not_exceed_the_retention(cluster, jobs):
    async with AsyncProducer(bootstrap_servers=jobs.address) as producer:
        await producer.send_and_wait(jobs.name, "fits", delay="7d")
        with pytest.raises(
            InvalidRequestError, match=r"delay of 8d exceeds the retention .*\(7d\)"
        ):
            await producer.send(jobs.name, "too late", delay="8d")
        with Admin(bootstrap_servers=jobs.address) as admin:
            admin.alter_configs({jobs.name: {"retention.ms": "-1"}})
        assert (await producer.send_and_wait(jobs.name, "fits", delay="900d")).offset == 1


@pytest.mark.parametrize("delay", ["2h", -1, "1M", "soon", True, float("inf")])
def test_a_bad_delay_is_rejected(cluster, delay):
    jobs = Jobs(cluster.bootstrap_servers, **{"retention.ms": "1h"})
    with pytest.raises(InvalidRequestError, match="delay"):
        jobs.send("never", delay=delay)


# --- locks


async def test_a_handler_that_blocks_its_loop_keeps_its_lock(jobs):
    jobs.send("long")
    async with jobs.consumer(AsyncQueueConsumer, lock_duration=2) as queue:

        async def handler(job):
            time.sleep(3)  # noqa: ASYNC251 - the mistake that this test is about
            queue.stop()

        await asyncio.wait_for(queue.process(handler), LIMIT_S)
    assert jobs.describe().partitions[0].accepted == 1


@pytest.mark.full
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_job_longer_than_its_lock_runs_once_while_the_coordinator_fails(tmp_path, number):
    config = {"offsets.topic.num.partitions": 2}
    with LocalCluster.create(
        tmp_path, metadata=1, brokers=1, coordinators=2, config=config
    ) as cluster:
        cluster.start()
        jobs = Jobs(cluster.bootstrap_servers)
        jobs.send("long")
        started, has_moved = [], threading.Event()

        def handler(job):
            started.append(job)
            assert has_moved.wait(LIMIT_S)
            time.sleep(9)

        with jobs.consumer(lock_duration=3) as first, jobs.consumer() as second:
            threads = [
                threading.Thread(target=one.process, args=(handler,)) for one in (first, second)
            ]
            for thread in threads:
                thread.start()
            wait_until(lambda: started)
            old_id = jobs.describe().coordinator_id
            pid = cluster.pid(cluster.node_by_id(old_id).name)
            os.kill(pid, number)
            try:
                wait_until(lambda: jobs.describe().coordinator_id != old_id, pause_s=0.2)
            finally:
                has_moved.set()
            wait_until(lambda: jobs.describe().partitions[0].accepted == 1, pause_s=0.5)
            if number == signal.SIGSTOP:
                os.kill(pid, signal.SIGCONT)
        for thread in threads:
            thread.join()
        assert [(job.attempt, job.lock_lost) for job in started] == [(1, False)]


# --- processes


def test_a_job_that_kills_its_workers_takes_no_other_job_along(jobs):
    innocent = [str(number) for number in range(40)]
    jobs.send(*innocent[:20], "poison", *innocent[20:])
    code = """
        def handler(job):
            if job.value == b"poison":
                os._exit(9)
        queue.process(handler, concurrency=4)
    """

    def is_finished():
        partitions = jobs.describe().partitions
        return partitions and partitions[0].depth == 0

    for _ in range(3):
        with jobs.program(code, lock_duration=2, max_attempts=3) as worker:
            assert worker.wait(LIMIT_S) == 9
    with jobs.program(code):
        wait_until(is_finished, pause_s=0.1)
    (partition,) = jobs.describe().partitions
    assert (partition.accepted, partition.dead_letters) == (40, 1)
    assert jobs.dead_letter().value == b"poison"


def test_sigterm_finishes_the_running_job_and_leaves_the_group(jobs):
    jobs.send("running")
    code = """
        def handler(job):
            print("started")
            sys.stdin.readline()
        with queue:
            queue.process(handler, concurrency=2)
    """
    with jobs.program(code) as worker:
        assert worker.stdout.readline() == "started\n"
        worker.terminate()
        worker.stdin.close()
        assert worker.wait(LIMIT_S) == 0
    queue = jobs.describe()
    assert (queue.partitions[0].accepted, queue.member_count) == (1, 0)


def test_a_program_that_forks_and_never_closes_still_reports_its_outcomes(jobs):
    jobs.send("first", "second")
    code = """
        import multiprocessing

        def child(job):
            try:
                job.reject()
            except millstream.ForkedError:
                os.kill(os.getpid(), 15)
                time.sleep(60)

        def handler(job):
            process = multiprocessing.get_context("fork").Process(target=child, args=(job,))
            process.start()
            process.join()
            print(process.exitcode)
            queue.stop()

        queue.process(handler)
        queue.receive()[0].accept()
    """
    with jobs.program(code) as worker:
        assert worker.stdout.read() == "-15\n"
        assert worker.wait(LIMIT_S) == 0
    queue = jobs.describe()
    assert (queue.partitions[0].accepted, queue.member_count) == (2, 0)


def test_a_retry_delay_beyond_an_explicit_retention_makes_a_dead_letter(cluster):
    jobs = Jobs(cluster.bootstrap_servers, **{"retention.ms": "7d"})
    jobs.send("later")
    with jobs.consumer() as queue:
        (job,) = queue.receive(timeout=LIMIT_S)
        job.release("30d", "rate limited")
    error = dict(jobs.dead_letter().headers)["millstream-error"]
    assert error == b"the retry delay of 30d exceeds the topic's retention (7d): rate limited"


def test_a_new_worker_recreates_a_deleted_dead_letter_topic(jobs):
    jobs.send("bad")
    with jobs.consumer() as queue, Admin(bootstrap_servers=jobs.address) as admin:
        queue.receive(timeout=LIMIT_S)[0].give_back()
        admin.delete_topics([f"{jobs.name}.failed"])
    with jobs.consumer() as queue:
        queue.receive(timeout=LIMIT_S)[0].reject()
    assert jobs.dead_letter().value == b"bad"


def test_only_the_worker_that_creates_its_topic_warns_of_it(caplog):
    with Cluster() as running:
        servers = {"bootstrap_servers": running.bootstrap_servers}
        for _ in range(2):
            with QueueConsumer("emials", group="g", **servers) as queue, Admin(**servers) as admin:
                wait_until(lambda: queue.receive(timeout=0) or admin.list_queues().queues)
                assert caplog.text.count("no topic was named 'emials'") == 1
