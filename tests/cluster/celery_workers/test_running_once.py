"""A task runs once as long as its worker lives and reaches the cluster, and again if it dies."""

import json
import shutil
import signal
import socket
import time
from collections import Counter

import pytest

from millstream import Admin
from millstream_server.local_cluster import LocalCluster
from tests.cluster.celery_workers.deployment import LATE
from tests.waiting import LIMIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.full]

LOCK_S = 3
SHORT_LOCK = {"lock_duration": LOCK_S}
# A task that is delivered again within a test has been given back, because its lock cannot expire.
LONG_LOCK = {"lock_duration": "1h"}


def repeated(site):
    counts = Counter(start["label"] for start in site.starts())
    return {label: count for label, count in counts.items() if count > 1}


@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_tasks_that_run_or_wait_three_times_longer_than_the_lock_run_once(deploy, pool):
    site = deploy(SHORT_LOCK, **LATE)
    site.send("wait", "long")
    first = site.start_worker("--pool", pool)
    site.wait_for_starts("long")
    site.send("mark", "prefetched")
    site.wait_for_count("in_progress", 2)
    site.start_worker()
    time.sleep(3 * LOCK_S)
    site.allow("long")
    site.wait_for_count("accepted", 2)
    assert [(start["label"], start["worker"]) for start in site.starts()] == [
        ("long", first.name),
        ("prefetched", first.name),
    ]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_prefetched_task_whose_lock_is_lost_does_not_start(deploy, pool):
    site = deploy(SHORT_LOCK, **LATE)
    first = site.start_worker("--pool", pool)
    site.send("wait", "long")
    site.wait_for_starts("long")
    site.send("mark", "prefetched")
    first.wait_for_log(" received", 2)
    site.start_worker(concurrency=2)
    first.process.send_signal(signal.SIGSTOP)
    site.wait_for_starts("prefetched")
    first.process.send_signal(signal.SIGCONT)
    first.wait_for_log("lost the lock")
    site.allow("long")
    first.wait_for_log(" succeeded")
    time.sleep(1)
    first.stop()
    assert len(site.starts("prefetched")) == 1


def test_max_request_size_lets_a_large_task_through(deploy):
    site = deploy({"max_request_size": 4_000_000})
    site.send("mark", "large", headers={"padding": "x" * 3_000_000})
    site.start_worker()
    site.wait_for_starts("large")


def test_a_killed_worker_s_task_runs_again_elsewhere(deploy):
    site = deploy(SHORT_LOCK, **LATE)
    first = site.start_worker()
    site.send("wait", "long")
    site.wait_for_starts("long")
    second = site.start_worker()
    first.kill()
    site.allow("long")
    site.wait_for_count("accepted", 1)
    assert [start["worker"] for start in site.starts()] == [first.name, second.name]


@pytest.mark.parametrize("pool", ["solo", "threads"])
def test_without_acks_late_a_task_that_kills_its_worker_does_not_run_again(deploy, pool):
    site = deploy(LONG_LOCK)
    worker = site.start_worker("--pool", pool)
    site.send("crash", "crash")
    assert worker.process.wait(LIMIT_S) == -signal.SIGKILL
    assert (site.count("accepted"), site.count("depth")) == (1, 0)


def test_a_task_that_kills_its_process_becomes_a_dead_letter_and_runs_when_sent_again(deploy):
    site = deploy(
        {"max_attempts": 2}, task_reject_on_worker_lost=True, worker_lost_wait=0.5, **LATE
    )
    site.start_worker()
    site.send("crash", "crash", countdown=0.2)
    [letter] = site.dead_letters(1)
    assert dict(letter.headers)["millstream-attempts"] == b"2"
    assert len(site.starts("crash")) == 2
    site.allow("crash")
    site.run(
        "-m", "millstream_server.cli", "queue", "retry", site.namespace, "--yes", "-b", site.servers
    )
    site.wait_for_count("accepted", 1)
    assert len(site.starts("crash")) == 3


@pytest.mark.parametrize(
    ("pool", "task"), [("prefork", ("reject", "failing", False)), ("gevent", ("wait", "failing"))]
)
def test_a_task_whose_failure_cannot_be_recorded_becomes_a_dead_letter(
    deploy, tmp_path, pool, task
):
    results = tmp_path / "results"
    results.mkdir()
    site = deploy(LONG_LOCK, task_time_limit=3, **LATE)
    backend = {"result_backend": f"file://{results}"}
    site.environment["SETTINGS"] = json.dumps(site.settings | backend)
    site.start_worker("--pool", pool, "--without-mingle")
    shutil.rmtree(results)
    site.send(*task)
    site.wait_for_starts("failing")
    [letter] = site.dead_letters(1)
    assert b'"failing"' in letter.value
    assert not repeated(site)


def test_a_task_that_kills_its_whole_worker_becomes_a_dead_letter(deploy):
    site = deploy({**SHORT_LOCK, "max_attempts": 2}, **LATE)
    site.send("crash", "crash")
    for _ in range(2):
        site.start_worker("--pool", "solo").process.wait(LIMIT_S)
    [letter] = site.dead_letters(1)
    assert b'"crash"' in letter.value
    assert len(site.starts("crash")) == 2


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_warm_shutdown_gives_back_unstarted_tasks_and_finishes_the_running_one(deploy, pool):
    # With one attempt, a task that was released instead of given back would be a dead letter.
    site = deploy({**LONG_LOCK, "max_attempts": 1}, **LATE)
    first = site.start_worker("--pool", pool)
    site.send("wait", "running")
    site.wait_for_starts("running")
    for _ in range(2):
        site.send("mark", "prefetched")
    first.wait_for_log("] received", 3)
    second = site.start_worker()
    first.process.terminate()
    assert {start["worker"] for start in site.wait_for_starts("prefetched", 2)} == {second.name}
    site.allow("running")
    assert first.process.wait(LIMIT_S) == 0
    site.wait_for_count("accepted", 3)
    assert len(site.starts()) == 3


def test_a_cold_shutdown_returns_all_tasks(deploy):
    site = deploy(LONG_LOCK, **LATE)
    first = site.start_worker()
    site.send("wait", "running")
    site.wait_for_starts("running")
    site.send("mark", "prefetched")
    first.wait_for_log("] received", 2)
    first.stop(signal.SIGQUIT)
    assert (site.count("in_progress"), site.count("depth")) == (0, 2)


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_cold_shutdown_does_not_use_up_the_last_attempt_of_an_unstarted_task(deploy, pool):
    site = deploy({**LONG_LOCK, "max_attempts": 1}, **LATE)
    site.send("wait", "running")
    first = site.start_worker("--pool", pool, "--without-mingle")
    site.wait_for_starts("running")
    for _ in range(2):
        site.send("mark", "prefetched")
    site.wait_for_count("in_progress", 3)
    first.process.send_signal(signal.SIGQUIT)
    second = site.start_worker("--without-mingle")
    assert {start["worker"] for start in site.wait_for_starts("prefetched", 2)} == {second.name}


def test_a_reconnect_does_not_use_up_the_last_attempt_of_an_unstarted_task(deploy):
    site = deploy({**LONG_LOCK, "max_attempts": 1}, **LATE)
    site.send("wait", "running")
    worker = site.start_worker("--without-mingle")
    site.wait_for_starts("running")
    site.send("mark", "prefetched")
    worker.wait_for_log("] received", 2)
    site.app.control.broadcast("lose_connection")
    worker.wait_for_log("Connected to", 2)
    site.allow("running")
    site.wait_for_count("accepted", 2)


def test_closing_a_channel_counts_an_attempt_only_for_the_messages_that_it_delivered(deploy):
    site = deploy({**LONG_LOCK, "max_attempts": 1})
    with site.app.connection() as connection, connection.SimpleQueue("celery") as simple:
        simple.put(b"delivered")
        assert simple.get(timeout=LIMIT_S).body == b"delivered"
        simple.put(b"prefetched")
        site.wait_for_count("in_progress", 2)
    assert [letter.value for letter in site.dead_letters(1)] == [b"delivered"]
    with site.app.connection() as connection, connection.SimpleQueue("celery") as simple:
        message = simple.get(timeout=LIMIT_S)
        assert (message.body, message.delivery_info["redelivered"]) == (b"prefetched", False)


def test_a_cold_shutdown_keeps_the_lock_of_a_task_whose_thread_still_runs(deploy):
    site = deploy(LONG_LOCK, **LATE)
    first = site.start_worker("--pool", "threads")
    site.send("wait", "running")
    site.wait_for_starts("running")
    site.send("mark", "prefetched")
    first.wait_for_log("] received", 2)
    first.process.send_signal(signal.SIGQUIT)
    site.start_worker("--pool", "threads", "--without-mingle", concurrency=2)
    site.send("mark", "later")
    site.wait_for_starts("later")
    site.allow("running")
    first.process.wait(LIMIT_S)
    site.wait_for_count("accepted", 3)
    assert not repeated(site)


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_busy_workers_stop_and_reconnect_without_repeating_a_task(deploy, pool):
    site = deploy(LONG_LOCK, **LATE)
    site.run("-c", "import tasks\nfor n in range(400): tasks.mark.delay(str(n))")
    for _ in range(2):
        worker = site.start_worker("--pool", pool, "--without-mingle", concurrency=3)
        site.app.control.broadcast("lose_connection")
        worker.wait_for_log("Connected to", 2)
        site.wait_for_starts(None, min(400, len(site.starts()) + 20))
        worker.stop()
        assert site.count("in_progress") == 0
    site.start_worker("--pool", pool, "--without-mingle", concurrency=3)
    site.wait_for_count("accepted", 400)
    assert not repeated(site)


def test_a_running_task_keeps_its_lock_while_celery_reconnects(deploy):
    site = deploy(SHORT_LOCK, **LATE)
    first = site.start_worker()
    site.send("wait", "running")
    site.wait_for_starts("running")
    site.send("mark", "prefetched")
    first.wait_for_log("] received", 2)
    site.app.control.broadcast("lose_connection")
    first.wait_for_log("Connected to", 2)
    site.start_worker()
    time.sleep(2 * LOCK_S)
    site.allow("running")
    site.wait_for_count("accepted", 2)
    assert not repeated(site)


def test_a_task_that_celery_cancels_at_a_reconnect_runs_again(deploy):
    site = deploy(LONG_LOCK, worker_cancel_long_running_tasks_on_connection_loss=True, **LATE)
    site.start_worker()
    site.send("wait", "running")
    site.wait_for_starts("running")
    site.wait_for_count("in_progress", 1)
    site.app.control.broadcast("lose_connection")
    site.wait_for_starts("running", 2)


def test_tasks_run_once_while_one_node_of_three_is_killed(deploy, tmp_path):
    with LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=3, coordinators=2
    ) as cluster:
        cluster.start()
        site = deploy(servers=cluster.bootstrap_servers, **LATE)
        worker = site.start_worker(concurrency=2)
        site.send("wait", "long")
        site.wait_for_starts("long")
        with Admin(bootstrap_servers=site.servers) as admin:
            [topic] = admin.describe_topics([f"{site.namespace}.celery"])
            coordinator_id = admin.describe_queue(site.namespace).coordinator_id
        sent = 1
        for node_id in (topic.partitions[0].leader_id, coordinator_id):
            cluster.kill(cluster.node_by_id(node_id).name)
            for _ in range(20):
                site.send("mark", str(sent))
                sent += 1
            site.wait_for_starts(None, sent)
        site.allow("long")
        site.wait_for_count("accepted", sent)
        assert not repeated(site)
        wait_until(lambda: site.app.control.ping([worker.name], timeout=5))


def test_tasks_run_once_although_all_brokers_are_down_for_longer_than_the_lock(deploy, tmp_path):
    with LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=1, coordinators=1
    ) as cluster:
        cluster.start()
        site = deploy({"lock_duration": 20}, servers=cluster.bootstrap_servers, **LATE)
        worker = site.start_worker()
        site.send("wait", "long")
        site.wait_for_starts("long")
        site.send("mark", "prefetched")
        site.wait_for_count("in_progress", 2)
        with Admin(bootstrap_servers=site.servers) as admin:
            [topic] = admin.describe_topics([f"{site.namespace}.celery"])
        broker = cluster.node_by_id(topic.partitions[0].leader_id).name
        cluster.kill(broker)
        time.sleep(27)
        cluster.restart(broker)
        cluster.wait_ready()
        site.allow("long")
        site.wait_for_count("accepted", 2)
        assert not repeated(site)
        assert "lost the lock" not in worker.log
        assert "OUT_OF_ORDER_SEQUENCE" not in worker.log


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_results_retries_and_chains_wait_out_an_outage(deploy, tmp_path, pool):
    with LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=1, coordinators=1
    ) as cluster:
        cluster.start()
        site = deploy(servers=cluster.bootstrap_servers, result_backend="rpc://", **LATE)
        # With these settings, a sender outside a task would give up early in the outage.
        impatient = {
            "broker_transport_options": {"delivery_timeout_ms": 5_000},
            "task_publish_retry": False,
        }
        site.environment["SETTINGS"] = json.dumps(site.settings | impatient)
        site.start_worker("--pool", pool, "--without-mingle", concurrency=3)
        first = site.app.signature("wait", ["first"])
        second = site.app.signature("mark", ["second"], immutable=True)
        results = [
            site.send("wait", "plain"),
            site.send("wait_then_retry", "retried"),
            (first | second).delay(),
        ]
        site.wait_for_starts(None, 3)
        [broker] = cluster.plan.with_role("broker")
        cluster.kill(broker.name)
        for label in ("plain", "retried", "first"):
            site.allow(label)
        time.sleep(10)
        cluster.restart(broker.name)
        cluster.wait_ready()
        assert [result.get(timeout=LIMIT_S) for result in results] == [None, None, "second"]
        site.wait_for_count("accepted", 5)
        assert repeated(site) == {"retried": 2}


def test_tasks_that_wait_to_send_leave_a_connection_for_the_main_loop(deploy):
    site = deploy(broker_pool_limit=2)
    worker = site.start_worker("--pool", "threads", "--without-mingle", concurrency=3)
    for _ in range(3):
        site.send("hold_producer", "sending")
    site.wait_for_starts("sending", 3)
    assert site.app.control.ping([worker.name], timeout=LIMIT_S)


def test_a_task_does_not_wait_for_another_cluster(deploy):
    site = deploy()
    worker = site.start_worker("--without-mingle")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        site.send("connect_to", f"millstream://127.0.0.1:{closed.getsockname()[1]}")
        worker.wait_for_log("raised unexpected: OperationalError")
