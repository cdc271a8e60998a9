"""Durable queues can be polled, have priorities, and take large messages. No worker is needed."""

from queue import Empty

import pytest
from kombu import Producer
from kombu.exceptions import OperationalError

from millstream import Admin
from millstream.celery import _broker
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow


def poll_all(queue):
    payloads = []
    while True:
        try:
            message = queue.get_nowait()
        except Empty:
            return payloads
        payloads.append(message.payload)
        message.ack()


def test_polling_locks_one_message_at_a_time_and_finds_every_available_one(deploy):
    site = deploy()
    with site.app.connection() as connection, connection.SimpleQueue("inbox") as inbox:
        assert poll_all(inbox) == []
        site.send("later", queue="inbox", countdown=3600)
        for number in range(10):
            inbox.put(number)
            assert poll_all(inbox) == [number]
        inbox.put("first")
        inbox.put("second")
        message = inbox.get_nowait()
        assert site.count("in_progress") == 1
        message.requeue()
        assert sorted(poll_all(inbox)) == ["first", "second"]
        inbox.put("unacknowledged")
        inbox.get_nowait()
    with site.app.connection() as connection, connection.SimpleQueue("inbox", True) as inbox:
        assert inbox.get_nowait().delivery_info["redelivered"]
    assert (site.count("depth"), site.count("delayed")) == (1, 1)


def test_priorities_order_a_queue_and_all_steps_are_counted_and_purged(deploy):
    site = deploy({"priorities": True})
    with site.app.connection() as connection, connection.SimpleQueue("ranked") as ranked:
        for priority in (9, 4, None, 7):
            ranked.put(str(priority), priority=priority)
        assert ranked.qsize() == 4
        assert poll_all(ranked) == ["None", "4", "7", "9"]
        for empty in (ranked.clear, ranked.queue.delete):
            ranked.put("a", priority=0)
            ranked.put("b", priority=9)
            empty()
            assert ranked.qsize() == 0


def test_a_consumer_receives_every_step_and_polling_finds_what_it_has_prefetched(deploy):
    site = deploy({"priorities": True})
    with site.app.connection() as connection, connection.SimpleQueue("ranked") as ranked:
        ranked.put("consumed", priority=5)
        assert ranked.get(timeout=LIMIT_S).properties["priority"] == 5
        ranked.put("prefetched", priority=9)
        site.wait_for_count("in_progress", 2)
        assert wait_until(lambda: poll_all(ranked)) == ["prefetched"]


@pytest.mark.full
def test_a_worker_runs_urgent_tasks_first(deploy):
    site = deploy({"priorities": True}, worker_prefetch_multiplier=1, task_acks_late=True)
    priorities = [9, 6, 3, 0] * 3
    for priority in priorities:
        site.send("mark", str(priority), priority=priority)
    site.start_worker("--pool", "solo")
    starts = site.wait_for_starts(None, len(priorities))
    assert [int(start["label"]) for start in starts] == sorted(priorities)


def test_without_the_option_a_priority_is_ignored_with_one_warning(deploy, caplog):
    _broker._warn_of_ignored_priority.cache_clear()
    site = deploy()
    site.send("mark", "plain")
    assert "priorities" not in caplog.text
    site.send("mark", "low", priority=9)
    site.send("mark", "middle", priority=5)
    assert caplog.text.count("priorities=True") == 1
    assert site.waiting() == 3


def test_a_new_queue_takes_a_message_of_almost_the_largest_size(deploy):
    body = b"x" * 15_000_000
    with deploy().app.connection() as connection, connection.SimpleQueue("large") as large:
        large.put(body)
        assert large.get(timeout=LIMIT_S).body == body


def test_only_an_explicit_max_request_size_raises_the_limit_of_an_existing_topic(deploy):
    site = deploy()
    topics = [f"{site.namespace}.old", f"{site.namespace}.old.failed"]
    body = b"x" * 2_000_000
    with Admin(bootstrap_servers=site.servers) as admin:
        admin.create_topics(topics)
        command = f"`millstream topic alter-config {topics[0]} --set max.message.bytes=15728640`"
        with site.app.connection() as connection, pytest.raises(OperationalError, match=command):
            Producer(connection).publish(body, routing_key="old")
        with site.app.connection(transport_options={"max_request_size": 3_000_000}) as connection:
            Producer(connection).publish(body, routing_key="old")
        for configs in admin.describe_configs(topics).values():
            assert int(configs["max.message.bytes"].value) > 3_000_000
    assert site.waiting("old") == 1
