"""However a program ends, its group receives the records that it has not processed."""

import subprocess
import sys
import textwrap
import uuid

import pytest

from millstream import (
    Admin,
    AsyncConsumer,
    Consumer,
    NewTopic,
    Producer,
    RebalanceListener,
    TopicPartition,
)
from millstream.compat import confluent
from millstream.testing import Cluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow
ADVICE = "call commit()"


@pytest.fixture(scope="module")
def servers():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture
def admin(servers):
    with Admin(bootstrap_servers=servers) as admin:
        yield admin


def send(servers, topic, numbers):
    with Producer(bootstrap_servers=servers, linger_ms=60_000) as producer:
        producer.send_many(topic, [str(number) for number in numbers])


@pytest.fixture
def orders(servers, admin):
    """A topic with ten records. The group has the same name."""
    name = f"orders-{uuid.uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, 1)])
    send(servers, name, range(10))
    return name


@pytest.fixture
def consumer(servers, orders):
    with Consumer(orders, group_id=orders, bootstrap_servers=servers) as consumer:
        yield consumer


def committed(admin, group):
    return sum(one.offset for one in admin.list_group_offsets(group).values())


def test_a_close_in_a_finally_clause_commits_no_failed_record(admin, orders, consumer, caplog):
    def work():
        try:
            for record in consumer:
                assert record.offset < 2
        finally:
            consumer.close()

    with pytest.raises(AssertionError):
        work()
    assert committed(admin, orders) == 2
    assert ADVICE not in caplog.text


@pytest.mark.parametrize("end", ["close", "stop", "unsubscribe", "__exit__"])
def test_a_break_in_a_batch_commits_none_of_it(admin, orders, consumer, caplog, end):
    consumer.consume(2, LIMIT_S)
    consumer.consume(5, LIMIT_S)
    getattr(consumer, end)(*[None] * 3 if end == "__exit__" else ())
    consumer.close()
    assert committed(admin, orders) == 2
    assert caplog.text.count(ADVICE) == 1


@pytest.mark.parametrize("is_asynchronous", [False, True])
@pytest.mark.parametrize("count", [3, 5])
def test_a_commit_in_on_revoke_keeps_an_earlier_commit_of_the_last_poll(
    admin, orders, consumer, caplog, count, is_asynchronous
):
    class Committing(RebalanceListener):
        def on_revoke(self, partitions):
            consumer.commit()

    consumer.subscribe([orders], listener=Committing())
    records = consumer.consume(5, LIMIT_S)
    consumer.commit(records[count - 1], asynchronous=is_asynchronous)
    consumer.close()
    assert committed(admin, orders) == count
    assert "failed" not in caplog.text
    assert (ADVICE in caplog.text) == (count < 5)


def test_a_commit_of_the_last_record_of_a_transaction_leaves_nothing_to_warn_of(
    servers, orders, consumer, caplog
):
    producer = Producer(bootstrap_servers=servers, transactional_id=orders)
    with producer, producer.transaction():
        producer.send(orders, "10")
    consumer.commit(consumer.consume(11, LIMIT_S)[-1])
    marker = TopicPartition(orders, 0)
    wait_until(lambda: consumer.poll(0.01) or consumer.position(marker) == 12, "the marker")
    consumer.close()
    assert ADVICE not in caplog.text


async def test_a_commit_that_is_acknowledged_after_a_seek_leaves_nothing_to_warn_of(
    servers, orders, caplog
):
    settings = {"bootstrap_servers": servers, "enable_auto_commit": False}
    async with AsyncConsumer(orders, group_id=orders, **settings) as consumer:
        await consumer.consume(2, LIMIT_S)
        await consumer.commit(asynchronous=True)
        consumer.seek(TopicPartition(orders, 0), 8)
    assert ADVICE not in caplog.text


def test_process_leaves_nothing_to_warn_of(admin, orders, consumer, caplog):
    consumer.process(lambda record: record.offset == 3 and consumer.stop(), handle_signals=False)
    consumer.close()
    assert committed(admin, orders) == 4
    assert ADVICE not in caplog.text


NEVER_CLOSED = {
    "at the top": ("consumer = Consumer(**settings); read(consumer)", 1),
    "in a function": ("read(Consumer(**settings))", 1),
    "with asyncio": ("asyncio.run(read_async())", 1),
    "with a fork": ("read(consumer := Consumer(**settings)); os.fork() and os.wait()", 1),
    "after a commit": ("read(consumer := Consumer(**settings)); consumer.commit()", 0),
    "with an error": ("read(consumer := Consumer(**settings)); 1 / 0", 0),
}


@pytest.mark.parametrize("case", NEVER_CLOSED)
def test_a_program_that_never_closes_its_consumer_is_warned_once(servers, orders, case):
    ending, count = NEVER_CLOSED[case]
    start = f"""
        import asyncio, os
        from millstream import AsyncConsumer, Consumer
        settings = dict(group_id={orders!r}, bootstrap_servers={servers!r})

        def read(consumer):
            consumer.subscribe([{orders!r}])
            print(consumer.getone().offset, flush=True)

        async def read_async():
            print((await AsyncConsumer({orders!r}, **settings).getone()).offset)
    """
    program = [sys.executable, "-c", textwrap.dedent(start) + ending]
    done = subprocess.run(program, capture_output=True, text=True, timeout=LIMIT_S)
    assert (done.stdout, done.stderr.count(ADVICE)) == ("0\n", count), done.stderr


def test_an_assigned_consumer_commits_the_position_that_latest_chooses(servers, admin, orders):
    settings = {"auto_offset_reset": "latest", "enable_auto_commit": False}
    with Consumer(group_id=orders, bootstrap_servers=servers, **settings) as consumer:
        consumer.assign([first := TopicPartition(orders, 0)])
        assert consumer.position(first) == committed(admin, orders) == 10


def test_confluents_consumer_starts_at_the_end_and_commits_nothing_by_itself(
    servers, admin, orders
):
    settings = {"bootstrap.servers": servers, "group.id": orders, "enable.auto.commit": False}
    with confluent.Consumer(settings) as consumer:
        consumer.assign([first := confluent.TopicPartition(orders, 0)])
        assert consumer.position([first])[0].offset == 10
    assert not admin.list_group_offsets(orders)


@pytest.mark.parametrize("is_assigned", [False, True])
def test_a_consumer_without_a_group_reads_a_recreated_topic_from_its_start(
    servers, admin, orders, is_assigned
):
    first = TopicPartition(orders, 0)
    with Consumer(bootstrap_servers=servers) as consumer:
        consumer.assign([first]) if is_assigned else consumer.subscribe([orders])
        wait_until(lambda: consumer.poll(0.01) or consumer.assignment(), "the partition")
        assert consumer.position(first) == 10
        admin.delete_topics([orders])
        send(servers, orders, range(3))
        assert [record.offset for record in consumer.consume(3, LIMIT_S)] == [0, 1, 2]
