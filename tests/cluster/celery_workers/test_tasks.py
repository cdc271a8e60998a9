"""Celery's ordinary features work with real workers."""

import signal
import time
import uuid
from datetime import UTC, datetime, timedelta

import celery
import pytest
from celery import chain, chord, group
from celery.exceptions import TimeLimitExceeded
from kombu import Exchange, Queue
from kombu.exceptions import ChannelError, OperationalError

from millstream import Admin, Producer
from tests.cluster.celery_workers.deployment import LATE
from tests.suites import cases
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "pool", cases(["prefork", "solo", "threads", "gevent"], default=["prefork"])
)
def test_a_worker_runs_tasks_and_retries_and_stops_cleanly(deploy, pool):
    site = deploy(result_backend="rpc://", **LATE)
    early = site.send("add", 1, 2)
    worker = site.start_worker("--pool", pool, concurrency=2)
    assert early.get(LIMIT_S) == 3
    site.send("flaky", "flaky", 2, 0.2)
    site.wait_for_starts("flaky-done")
    first, second, third = (start["time"] for start in site.starts("flaky"))
    assert min(second - first, third - second) >= 0.2
    pong = site.app.control.ping([worker.name], timeout=LIMIT_S)
    assert pong == [{worker.name: {"ok": "pong"}}]
    worker.stop()
    assert (site.count("accepted"), site.count("depth")) == (5, 0)
    assert "mingle: all alone" in worker.log
    assert not [
        word for word in ("WARNING", "ERROR", "CRITICAL", "Traceback") if word in worker.log
    ]


@pytest.mark.full
def test_replaced_children_send_tasks(deploy):
    site = deploy(worker_max_tasks_per_child=1, **LATE)
    site.start_worker()
    site.send("flaky", "flaky", 2, 0)
    site.wait_for_starts("flaky-done")
    assert len({start["pid"] for start in site.starts()}) == 4


FORKING_SENDER = """
import os, tasks
tasks.mark.delay("parent")
for _ in range(2):
    if (pid := os.fork()) == 0:
        tasks.mark.delay("child")
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
tasks.mark.delay("parent")
"""


@pytest.mark.full
def test_a_sender_keeps_working_on_both_sides_of_a_fork(deploy):
    site = deploy()
    assert site.run("-W", "ignore", "-c", FORKING_SENDER) == ""
    assert site.waiting() == 4


@pytest.mark.full
def test_a_countdown_waits_on_the_server_across_a_restart_of_the_worker(deploy):
    site = deploy()
    first = site.start_worker()
    due = time.time() + 12
    site.send("mark", "soon", countdown=12)
    site.send("mark", "tomorrow", eta=datetime.now(UTC) + timedelta(days=1))
    site.send("mark", "now")
    site.wait_for_starts("now")
    wait_until(lambda: site.count("delayed") == 2 or site.starts("soon"))
    first.kill()
    second = site.start_worker()
    [start] = site.wait_for_starts("soon")
    assert start["time"] >= due
    site.wait_for_count("depth", 1)
    assert (site.count("delayed"), site.count("in_progress")) == (1, 0)
    assert site.app.control.inspect([second.name], timeout=LIMIT_S).scheduled() == {second.name: []}


@pytest.mark.full
def test_a_worker_holds_no_more_tasks_than_its_prefetch_count(deploy):
    site = deploy(worker_prefetch_multiplier=2, **LATE)
    for number in range(10):
        site.send("wait", "held", queue=("celery", "other")[number % 2])
    worker = site.start_worker("-Q", "celery,other", concurrency=2)
    worker.wait_for_log("] received", 4)
    site.app.control.ping([worker.name], timeout=LIMIT_S)
    assert site.count("in_progress") == 4
    assert site.waiting() + site.waiting("other") == 6
    site.allow("held")
    site.wait_for_count("accepted", 10)


@pytest.mark.full
def test_exchanges_route_to_the_queues_that_workers_have_bound(deploy):
    site = deploy(with_exchanges=True)
    workers = [site.start_worker(), site.start_worker()]
    # The sender knows none of the workers' queues.
    site.send("mark", "video", exchange="media", routing_key="video")
    site.send("mark", "both", exchange="media", routing_key="video.large")
    site.send("mark", "letter", exchange="post", routing_key="letter")
    site.send("mark", "named", queue="large files/ü")
    site.run("-c", "import tasks; tasks.mark.apply_async(['all'], queue='everyone')")
    with pytest.raises(OperationalError, match="no queue is bound to the exchange 'media'"):
        site.send("mark", "lost", exchange="media", routing_key="audio.small")
    site.wait_for_count("accepted", 5)
    labels = sorted(start["label"] for start in site.wait_for_starts(None, 7))
    assert labels == ["all", "all", "both", "both", "letter", "named", "video"]
    assert {start["worker"] for start in site.starts("all")} == {worker.name for worker in workers}


@pytest.mark.full
def test_purge_deletes_waiting_and_delayed_tasks_while_a_worker_runs(deploy):
    site = deploy(worker_prefetch_multiplier=1, **LATE)
    with pytest.raises(ChannelError, match="NOT_FOUND"):
        site.waiting()
    site.send("mark", "purged")
    assert site.app.control.purge() == 1
    site.start_worker()
    site.send("wait", "running")
    site.wait_for_starts("running")
    site.send("mark", "purged")
    site.send("mark", "purged", countdown=3)
    assert site.waiting() == 2
    assert "Purged 2 messages" in site.run("-m", "celery", "-A", "tasks", "purge", "-f")
    site.allow("running")
    site.send("mark", "last", countdown=4)
    site.wait_for_starts("last")
    assert not site.starts("purged")
    assert site.waiting() == 0


@pytest.mark.full
def test_rejected_and_unknown_tasks_and_other_records_become_dead_letters(deploy):
    site = deploy(**LATE)
    site.start_worker()
    site.send("reject", "requeued", True)
    site.send("reject", "rejected", False)
    site.send("unregistered")
    with Producer(bootstrap_servers=site.servers) as producer:
        producer.send(f"{site.namespace}.celery", "no task")
    errors = [dict(letter.headers)["millstream-error"] for letter in site.dead_letters(3)]
    rejected, other, unknown = sorted(error.decode() for error in errors)
    assert rejected.startswith("reject[")
    assert "]: the worker rejected the task" in rejected
    if celery.VERSION >= (5, 7):  # Earlier versions may not report the exception.
        assert rejected.endswith(": not now")
    assert other.startswith("the record is not a Celery message")
    assert unknown.startswith("unregistered[")
    assert "it is not registered" in unknown
    site.wait_for_count("depth", 0)
    assert (len(site.starts("requeued")), len(site.starts("rejected"))) == (2, 1)


@pytest.mark.full
def test_a_task_over_its_time_limit_fails_once(deploy):
    site = deploy(result_backend="rpc://", **LATE)
    site.start_worker()
    with pytest.raises(TimeLimitExceeded):
        site.send("wait", "endless", time_limit=1).get(LIMIT_S)
    site.wait_for_count("accepted", 1)
    assert len(site.starts("endless")) == 1


@pytest.mark.full
@pytest.mark.parametrize("backend", ["rpc", "file"])
def test_workflows(deploy, backend, tmp_path):
    (tmp_path / "results").mkdir()
    site = deploy(result_backend="rpc://" if backend == "rpc" else f"file://{tmp_path}/results")
    site.start_worker(concurrency=2)

    def add(*numbers):
        return site.app.signature("add", numbers)

    assert chain(add(1, 2), add(3), add(4), app=site.app)().get(LIMIT_S) == 10
    assert group([add(1, 1), add(2, 2)], app=site.app)().get(LIMIT_S) == [2, 4]
    polled = add(5, 5).delay()
    wait_until(polled.ready)
    assert polled.result == 10
    summed = chord([add(1, 1), add(2, 2)], site.app.signature("total"), app=site.app)
    if backend == "rpc":
        with pytest.raises(NotImplementedError, match="does not support chords"):
            summed()
    else:
        assert summed().get(LIMIT_S) == 6


def test_kombu_alone_gets_a_message_again_until_it_is_acknowledged(deploy):
    site = deploy()
    queue = Queue("plain", Exchange("plain"), "plain")
    with site.app.connection() as connection, connection.SimpleQueue(queue) as simple:
        simple.put(b"\xff\x00", headers={"number": 7})
        assert not simple.get(timeout=LIMIT_S).delivery_info["redelivered"]
    with site.app.connection() as connection, connection.SimpleQueue(queue) as simple:
        message = simple.get(timeout=LIMIT_S)
        assert (message.body, message.headers) == (b"\xff\x00", {"number": 7})
        assert message.delivery_info["redelivered"]
        message.ack()
    assert (site.count("accepted"), site.count("depth")) == (1, 0)


@pytest.mark.full
def test_a_task_is_sent_after_its_topic_was_deleted(deploy):
    site = deploy()
    worker = site.start_worker()
    site.send("mark", "before")
    site.wait_for_starts("before")
    site.delete_topic("celery")
    site.send("mark", "after")
    site.wait_for_starts("after")
    worker.stop(signal.SIGINT)


def test_delay_raises_if_the_task_is_rejected(deploy):
    site = deploy()
    with pytest.raises(OperationalError, match="was not stored: RECORD_TOO_LARGE"):
        site.send("mark", "x" * 16_000_000)
    with Admin(bootstrap_servers=site.servers) as admin:
        admin.create_topics([f"{site.namespace}.old"])  # It lacks retention.queues.
    with pytest.raises(OperationalError, match=r"was not stored.*retention"):
        site.send("mark", "late", countdown=365 * 86_400, queue="old")
    site.send("mark", "kept", countdown=365 * 86_400)


@pytest.mark.full
def test_delay_raises_if_the_cluster_is_down(deploy, own_node):
    options = {"request_timeout_ms": 3_000, "delivery_timeout_ms": 4_000}
    site = deploy(options, servers=own_node.address)
    site.send("mark", "stored")
    own_node.kill()
    with pytest.raises(OperationalError, match=r"not (have been )?stored"):
        site.send("mark", "lost")


def test_a_message_for_two_queues_is_stored_once_in_each_after_one_topic_was_deleted(deploy):
    site = deploy()
    exchange = Exchange("both", "fanout")
    queues = [Queue(name, exchange) for name in ("kept", "deleted")]
    with site.app.connection() as connection:
        producer = connection.Producer(exchange=exchange)
        producer.publish("first", declare=queues)
        site.delete_topic("deleted")
        producer.publish("second", retry=True)
    assert (site.waiting("kept"), site.waiting("deleted")) == (2, 1)


def test_a_durable_queue_named_by_a_uuid_stores_its_messages_or_is_rejected(deploy):
    site = deploy()
    name, reserved = str(uuid.uuid4()), str(uuid.uuid5(uuid.NAMESPACE_DNS, "example.com"))
    with site.app.connection() as connection:
        connection.Producer().publish("no task", routing_key=name, declare=[Queue(name)])
        with pytest.raises(ChannelError, match="is reserved"):
            Queue(reserved).declare(channel=connection.default_channel)
    assert site.waiting(name) == 1
