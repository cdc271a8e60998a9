"""The blocking consumer keeps the contract in docs/design/groups.md, with a real coordinator."""

import asyncio
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from millstream import (
    Admin,
    AsyncConsumer,
    ClientClosedError,
    Consumer,
    InvalidCommitOffsetError,
    NewTopic,
    Producer,
    RebalanceListener,
    TimedOutError,
    TopicPartition,
)
from millstream._consumer import offset_renewals
from millstream.compat import confluent
from millstream.testing import Cluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
both_modes = pytest.mark.parametrize("is_member", [True, False], ids=["member", "assigned"])


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


class Orders:
    """A topic, and the group of the same name."""

    def __init__(self, cluster, admin):
        self.servers, self.admin = cluster.bootstrap_servers, admin
        self.name = f"orders-{uuid.uuid4().hex[:8]}"
        self.first, self.second = (TopicPartition(self.name, number) for number in range(2))
        admin.create_topics([NewTopic(self.name, 2)])
        admin.wait_for_topics([self.name])

    def fill(self, count, partition=0):
        with Producer(bootstrap_servers=self.servers) as producer:
            producer.send_many(self.name, [str(n) for n in range(count)], partition=partition)

    def consumer(self, is_member=True, listener=None, **options):
        consumer = Consumer(
            bootstrap_servers=self.servers,
            group_id=self.name,
            auto_offset_reset="earliest",
            **options,
        )
        if is_member:
            consumer.subscribe([self.name], listener=listener)
        else:
            consumer.assign([self.first, self.second])
        return consumer

    def confluent_consumer(self, **options):
        settings = {"bootstrap.servers": self.servers, "group.id": self.name}
        consumer = confluent.Consumer(settings | {"auto.offset.reset": "earliest"}, **options)
        consumer.subscribe([self.name])
        return consumer

    def committed(self, partition=0):
        found = self.admin.list_group_offsets(self.name).get(TopicPartition(self.name, partition))
        return 0 if found is None else found.offset


@pytest.fixture
def orders(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield Orders(cluster, admin)


def offsets_of(records):
    return [record.offset for record in records]


def on_its_loop(consumer, function, *arguments):
    """Run asynchronous calls of a blocking consumer, so that no response arrives between them."""
    consumer._thread.run(function(consumer._client, *arguments))


def wait_until_fetched(consumer, *partitions):
    def is_fetched():
        return consumer.assignment().issuperset(partitions) and all(
            map(consumer.highwater, partitions)
        )

    wait_until(is_fetched, "the records")
    # The pending call, which the records have woken, runs before this one.
    consumer.assignment()


def test_a_commit_in_on_revoke_leaves_out_the_records_of_the_pending_call(orders):
    class Committing(RebalanceListener):
        def on_revoke(self, partitions):
            first.commit()

    orders.fill(10, 0)
    orders.fill(10, 1)
    first = orders.consumer(listener=Committing(), enable_auto_commit=False)
    with first, ThreadPoolExecutor(1) as thread:
        pending = thread.submit(first.consume, 25, LIMIT_S)
        wait_until_fetched(first, orders.first, orders.second)
        with orders.consumer() as second:
            taken_over = second.consume(10, LIMIT_S)
            [kept] = first.assignment()
            assert offsets_of(taken_over) == list(range(10))
            assert orders.committed(kept.partition) == 0
            orders.fill(15, kept.partition)
            returned = [(record.partition, record.offset) for record in pending.result()]
            assert returned == [(kept.partition, offset) for offset in range(25)]


def test_a_failing_listener_does_not_stop_unsubscribe_halfway(orders):
    class Failing(RebalanceListener):
        def on_revoke(self, partitions):
            raise KeyError

    orders.fill(10)
    with orders.consumer(listener=Failing()) as consumer:
        consumer.consume(4, LIMIT_S)
        consumer.consume(2, LIMIT_S)
        with pytest.raises(KeyError):
            consumer.unsubscribe()
        assert orders.committed() == 4
        consumer.subscribe([orders.name])
        assert offsets_of(consumer.consume(6, LIMIT_S)) == list(range(4, 10))


def test_closing_from_another_thread_commits_nothing_of_the_pending_call(orders):
    orders.fill(10)
    with orders.consumer() as consumer, ThreadPoolExecutor(1) as thread:
        pending = thread.submit(consumer.consume, 1000, LIMIT_S)
        wait_until_fetched(consumer, orders.first)
        assert consumer.position(orders.first) == 0
        consumer.close()
        assert isinstance(pending.exception(), ClientClosedError)
    assert orders.committed() == 0


@pytest.mark.parametrize("change", ["seek", "pause"])
def test_a_pending_call_returns_no_record_from_before_a_seek_or_a_pause(orders, change):
    orders.fill(10)
    with orders.consumer() as consumer, ThreadPoolExecutor(1) as thread:
        pending = thread.submit(consumer.consume, 12, LIMIT_S)
        wait_until_fetched(consumer, orders.first)
        if change == "seek":
            consumer.seek(orders.first, 10)
        else:
            consumer.pause(orders.first)
        orders.fill(12, 1)
        assert {record.partition for record in pending.result()} == {1}


def test_a_call_collects_more_records_than_fit_into_the_fetch_window(orders):
    for _ in range(8):
        orders.fill(500)
    with orders.consumer(fetch_max_bytes=4096, max_partition_fetch_bytes=4096) as consumer:
        assert offsets_of(consumer.consume(3999, LIMIT_S)) == list(range(3999))
        assert offsets_of(consumer.consume(5, 0.2)) == [3999]


@pytest.mark.parametrize("count", [0, -1])
def test_a_call_for_no_records_returns_at_once(orders, count):
    orders.fill(3)
    with orders.consumer() as consumer:
        assert consumer.poll(LIMIT_S).offset == 0
        assert consumer.getmany(timeout_ms=None, max_records=count) == {}
        assert consumer.consume(count) == []
        assert offsets_of(consumer.consume(2, LIMIT_S)) == [1, 2]


def test_a_call_returns_the_records_before_a_failed_one_without_waiting(orders):
    def deserialize(value):
        return 1 / (3 - int(value))

    orders.fill(2)
    orders.fill(5)
    with orders.consumer(value_deserializer=deserialize) as consumer:
        assert offsets_of(consumer.consume(100)) == [0, 1, 2, 3, 4]
        with pytest.raises(ZeroDivisionError):
            consumer.consume(100)


@pytest.mark.parametrize("read", ["poll", "getmany", "consume"])
def test_ctrl_c_in_a_deserializer_loses_no_record(orders, read):
    interrupts = [KeyboardInterrupt]

    def deserialize(value):
        if value == b"5" and interrupts:
            raise interrupts.pop()
        return value

    reads = {
        "poll": lambda: [consumer.poll(LIMIT_S)],
        "getmany": lambda: consumer.getmany(timeout_ms=1000).get(orders.first, []),
        "consume": lambda: consumer.consume(10, 1),
    }
    orders.fill(3)
    orders.fill(7)
    received = []
    with orders.consumer(value_deserializer=deserialize) as consumer:
        while 9 not in received:
            with suppress(KeyboardInterrupt):
                received += offsets_of(reads[read]())
    assert (received, interrupts) == (list(range(10)), [])


@both_modes
@pytest.mark.parametrize("is_automatic", [True, False], ids=["automatic", "manual"])
@pytest.mark.parametrize("seek", ["seek", "seek_to_beginning", "seek_to_time"])
def test_a_replay_continues_after_a_restart(orders, is_member, is_automatic, seek):
    arguments = {
        "seek": (orders.first, 0),
        "seek_to_beginning": (orders.first,),
        "seek_to_time": (0, orders.first),
    }
    orders.fill(100)
    with orders.consumer(is_member, enable_auto_commit=is_automatic) as consumer:
        assert len(consumer.consume(100, LIMIT_S)) == 100
        consumer.commit()
        getattr(consumer, seek)(*arguments[seek])
        for _ in range(2):
            assert len(consumer.consume(15, LIMIT_S)) == 15
            if not is_automatic:
                consumer.commit()
        consumer.consume(15, LIMIT_S)
    with orders.consumer(is_member) as consumer:
        assert offsets_of(consumer.consume(70, LIMIT_S)) == list(range(30, 100))


@both_modes
def test_only_a_seek_permits_a_lower_commit(orders, is_member):
    orders.fill(10)
    with orders.consumer(is_member, enable_auto_commit=False) as consumer:
        records = consumer.consume(10, LIMIT_S)
        consumer.commit()
        with pytest.raises(InvalidCommitOffsetError, match="or a seek"):
            consumer.commit(records[2])
        consumer.seek(orders.first, 5)
        # A worker thread finishes a record from before the seek.
        consumer.commit(records[9])
        consumer.commit()
        assert orders.committed() == 5
        with pytest.raises(InvalidCommitOffsetError):
            consumer.commit(records[2])


def test_a_commit_after_a_seek_undoes_no_later_reset(orders):
    orders.fill(10)
    with orders.consumer(False, enable_auto_commit=False) as consumer:
        consumer.seek(orders.first, 4)
        consumer.commit()
        orders.admin.alter_group_offsets(orders.name, {orders.first: 1})
        assert len(consumer.consume(6, LIMIT_S)) == 6
        with pytest.raises(InvalidCommitOffsetError, match="was reset"):
            consumer.commit()
        assert orders.committed() == 1


@both_modes
def test_a_late_commit_during_the_lookup_of_a_seek_does_not_end_the_rewind(orders, is_member):
    async def seek_and_commit(client, record):
        client.seek_to_beginning(orders.first)
        await client.commit(record)

    orders.fill(10)
    with orders.consumer(is_member, enable_auto_commit=False) as consumer:
        records = consumer.consume(10, LIMIT_S)
        on_its_loop(consumer, seek_and_commit, records[9])
        assert len(consumer.consume(3, LIMIT_S)) == 3
        consumer.commit()
    assert orders.committed() == 3


@both_modes
def test_closing_waits_for_asynchronous_commits(orders, is_member):
    async def commit_and_close(client, records):
        for record in records:
            await client.commit(record, asynchronous=True)
        await client.close()

    orders.fill(3)
    with orders.consumer(is_member, enable_auto_commit=False) as consumer:
        on_its_loop(consumer, commit_and_close, consumer.consume(3, LIMIT_S))
    assert orders.committed() == 3


def test_a_seek_to_the_committed_offset_waits_for_a_pending_rewind(orders):
    async def rewind_and_seek(client):
        client.seek(orders.first, 2)
        await client.commit(asynchronous=True)
        client.seek_to_committed(orders.first)

    orders.fill(10)
    with orders.consumer(False, enable_auto_commit=False) as consumer:
        assert len(consumer.consume(10, LIMIT_S)) == 10
        consumer.commit()
        on_its_loop(consumer, rewind_and_seek)
        assert consumer.position(orders.first) == 2
        assert len(consumer.consume(8, LIMIT_S)) == 8
        consumer.commit()
    assert orders.committed() == 10


def test_a_rewind_that_arrives_after_its_timeout_lowers_no_later_commit(orders, monkeypatch):
    late = []

    async def hold_first_rewind(group_id, method, request, **options):
        if not late and any(offset.rewind for offset in getattr(request, "offsets", ())):
            late.append(partial(call_group, group_id, method, request))
            raise TimedOutError("the network holds the request")
        return await call_group(group_id, method, request, **options)

    orders.fill(10)
    with orders.consumer(False, enable_auto_commit=False) as consumer:
        call_group = consumer._client._client.call_group
        monkeypatch.setattr(consumer._client._client, "call_group", hold_first_rewind)
        assert len(consumer.consume(5, LIMIT_S)) == 5
        consumer.commit()
        consumer.seek(orders.first, 2)
        with pytest.raises(TimedOutError):
            consumer.commit()
        assert len(consumer.consume(8, LIMIT_S)) == 8
        consumer.commit()
        on_its_loop(consumer, lambda _: late[0]())
        assert orders.committed() == 10
        consumer.commit()


@both_modes
def test_a_seek_permits_no_commit_below_its_target(orders, is_member):
    orders.fill(10)
    with orders.consumer(is_member, enable_auto_commit=False) as consumer:
        records = consumer.consume(6, LIMIT_S)
        consumer.commit()
        consumer.seek(orders.first, 8)
        # A worker thread finishes a record from before the seek.
        with pytest.raises(InvalidCommitOffsetError):
            consumer.commit(records[1])
        assert orders.committed() == 6


def transact(producer, consumer, count):
    """Run a block for records of one batch, and return their number."""
    with producer.transaction(consumer, max_records=count) as records:
        return len(list(records))


@both_modes
def test_a_transaction_commits_a_replay(orders, is_member):
    orders.fill(10)
    producer = Producer(bootstrap_servers=orders.servers, transactional_id=orders.name)
    with producer, orders.consumer(is_member, enable_auto_commit=False) as consumer:
        for count, expected in ((10, 10), (3, 3), (3, 6)):
            assert transact(producer, consumer, count) == count
            wait_until(lambda expected=expected: orders.committed() == expected)
            if expected == 10:
                consumer.seek(orders.first, 0)


def test_only_the_first_transaction_after_a_seek_may_lower_the_offset(orders):
    orders.fill(10)
    producer = Producer(bootstrap_servers=orders.servers, transactional_id=orders.name)
    with producer, orders.consumer(False, enable_auto_commit=False) as consumer:
        consumer.seek(orders.first, 0)
        transact(producer, consumer, 2)
        wait_until(lambda: orders.committed() == 2)
        orders.admin.alter_group_offsets(orders.name, {orders.first: 9})
        with pytest.raises(InvalidCommitOffsetError):
            transact(producer, consumer, 2)
    assert orders.committed() == 9


def test_a_seek_after_the_offsets_of_a_transaction_is_committed_by_the_next(orders):
    orders.fill(10)
    producer = Producer(bootstrap_servers=orders.servers, transactional_id=orders.name)
    with producer, orders.consumer(enable_auto_commit=False) as consumer:
        with producer.transaction():
            consumer.consume(10, LIMIT_S)
            producer.send_offsets(consumer, {orders.first: 10})
            consumer.seek(orders.first, 3)
        transact(producer, consumer, 2)
        wait_until(lambda: orders.committed() == 5)


@both_modes
@pytest.mark.parametrize("end", ["commit", "close"])
def test_a_seek_is_committed_although_its_target_is_still_being_looked_up(orders, is_member, end):
    async def replay():
        options = {"bootstrap_servers": orders.servers, "group_id": orders.name}
        async with AsyncConsumer(**options, auto_offset_reset="earliest") as consumer:
            consumer.subscribe([orders.name]) if is_member else consumer.assign([orders.first])
            await consumer.consume(10, LIMIT_S)
            await consumer.commit()
            consumer.seek_to_beginning(orders.first)
            await getattr(consumer, end)()
            return orders.committed()

    orders.fill(10)
    assert asyncio.run(replay()) == 0


@pytest.mark.parametrize("in_transaction", [False, True], ids=["commit", "transaction"])
def test_a_reset_between_a_seek_and_its_commit_is_kept(orders, in_transaction):
    def commit():
        if not in_transaction:
            consumer.commit()
            return
        producer = Producer(bootstrap_servers=orders.servers, transactional_id=orders.name)
        with producer, producer.transaction():
            producer.send_offsets(consumer, {orders.first: 2})

    orders.fill(10)
    with orders.consumer(False, enable_auto_commit=False) as consumer:
        consumer.seek(orders.first, 0)
        consumer.consume(2, LIMIT_S)
        partition = consumer._client._core.partition(orders.first)
        wait_until(lambda: partition.basis.generation is not None, "the lookup after the seek")
        orders.admin.alter_group_offsets(orders.name, {orders.first: 9})
        with pytest.raises(InvalidCommitOffsetError, match="was reset"):
            commit()
    assert orders.committed() == 9


READ_UP_TO_THE_THIRD_RECORD = {
    "iteration": lambda consumer: [next(records) for records in [iter(consumer)] * 3],
    "poll": lambda consumer: [consumer.poll(LIMIT_S) for _ in range(3)],
    "lists": lambda consumer: [consumer.consume(2, LIMIT_S) for _ in range(2)],
}


@pytest.mark.parametrize("read", READ_UP_TO_THE_THIRD_RECORD)
@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"auto_commit_interval_ms": 50}, id="at the interval"),
        pytest.param(
            {"auto_commit_interval_ms": HOUR_MS, "max_poll_interval_ms": 1000}, id="when it leaves"
        ),
    ],
)
def test_a_hanging_program_commits_only_the_records_that_it_has_finished(orders, read, options):
    orders.fill(6)
    with orders.consumer(**options) as consumer:
        READ_UP_TO_THE_THIRD_RECORD[read](consumer)
        assert wait_until(lambda: orders.committed() >= 2 and orders.committed()) == 2


def test_a_list_from_several_partitions_is_finished_when_the_program_asks_for_more(orders):
    orders.fill(5, 0)
    orders.fill(5, 1)
    with orders.consumer(auto_commit_interval_ms=50) as consumer:
        consumer.consume(0)
        wait_until_fetched(consumer, orders.first, orders.second)
        consumer.consume(7, LIMIT_S)
        consumer.consume(1, LIMIT_S)
        wait_until(lambda: sorted(map(orders.committed, (0, 1))) == [2, 5])


def test_a_partition_that_assign_drops_is_committed(orders):
    orders.fill(3)
    with orders.consumer(False, auto_commit_interval_ms=HOUR_MS) as consumer:
        consumer.consume(3, LIMIT_S)
        consumer.poll(0)
        consumer.assign([orders.second])
        wait_until(lambda: orders.committed() == 3)


def test_only_the_offsets_of_a_running_consumer_outlive_their_retention(monkeypatch):
    monkeypatch.setattr(offset_renewals, "_INTERVAL_MS", 20)
    settings = {"offsets_retention_minutes": 60, "offsets_retention_check_interval_ms": 20}
    with (
        Cluster(**settings) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        orders = Orders(cluster, admin)
        orders.fill(3, 0)
        orders.fill(3, 1)

        def commit_time_ms():
            return admin.list_group_offsets(orders.name)[orders.first].commit_timestamp_ms

        with orders.consumer(False, enable_auto_commit=False) as consumer:
            consumer.commit({orders.first: (2, "a note"), orders.second: 2})
            consumer.assign([orders.first])
            for _ in range(2):
                before_ms = commit_time_ms()
                cluster.advance(40 * 60)
                wait_until(lambda before_ms=before_ms: commit_time_ms() > before_ms)
            wait_until(lambda: orders.committed(1) == 0, "the expiry")
            assert consumer.committed_offsets([orders.first])[orders.first][:2] == (2, "a note")


def test_confluents_commit_of_no_offsets_commits_nothing(orders):
    orders.fill(3)
    with orders.confluent_consumer(**{"enable.auto.commit": False}) as consumer:
        assert len(consumer.consume(3, LIMIT_S)) == 3
        consumer.commit(offsets=[], asynchronous=False)
        consumer.commit(offsets=consumer.assignment(), asynchronous=False)
    assert orders.committed() == 0


def test_confluents_commit_lowers_an_offset_only_after_a_seek(orders):
    orders.fill(3)
    lower = confluent.TopicPartition(orders.name, 0, 1)
    with orders.confluent_consumer(**{"enable.auto.commit": False}) as consumer:
        first, _, last = consumer.consume(3, LIMIT_S)
        consumer.commit(last, asynchronous=False)
        for late in ({"message": first}, {"offsets": [lower]}):
            with pytest.raises(confluent.KafkaException, match="or a seek"):
                consumer.commit(**late, asynchronous=False)
        assert orders.committed() == 3
        consumer.seek(lower)
        consumer.commit(offsets=[lower], asynchronous=False)
        assert orders.committed() == 1


def test_confluents_stored_offsets_are_committed_automatically_until_a_seek(orders):
    orders.fill(6)
    options = {"enable.auto.offset.store": False, "auto.commit.interval.ms": 50}
    with orders.confluent_consumer(**options) as consumer:
        messages = consumer.consume(6, LIMIT_S)
        consumer.store_offsets(messages[3])
        wait_until(lambda: orders.committed() == 4)
        consumer.seek(confluent.TopicPartition(orders.name, 0, 0))
        consumer.commit(asynchronous=False)
        consumer.store_offsets(consumer.consume(3, LIMIT_S)[0])
    assert orders.committed() == 1


def test_an_exception_in_confluents_with_block_leaves_the_last_record_uncommitted(orders):
    orders.fill(3)
    with suppress(RuntimeError), orders.confluent_consumer() as consumer:
        consumer.poll(LIMIT_S)
        consumer.poll(LIMIT_S)
        raise RuntimeError
    assert orders.committed() == 1


@pytest.mark.parametrize("prefix", ["", "incremental_"])
def test_confluents_rebalance_callbacks_can_assign_and_unassign(orders, prefix):
    def on_assign(consumer, partitions):
        for partition in partitions:
            partition.offset = 2
        getattr(consumer, f"{prefix}assign")(partitions)

    def on_revoke(consumer, partitions):
        revoked.extend(partitions)
        consumer.incremental_unassign(partitions) if prefix else consumer.unassign()

    revoked = []
    orders.fill(3)
    with orders.confluent_consumer() as consumer:
        consumer.subscribe([orders.name], on_assign=on_assign, on_revoke=on_revoke)
        assert consumer.poll(LIMIT_S).offset() == 2
        with orders.consumer() as other:
            wait_until(lambda: (consumer.poll(0.02), other.poll(0.02), revoked)[-1])
        wait_until(lambda: (consumer.poll(0.02), len(consumer.assignment()) == 2)[-1])


@pytest.mark.parametrize(
    ("calls", "read"),
    [
        ([("assign", [1])], [1]),
        ([("assign", []), ("assign", [0, 1])], [0, 1]),
        ([("incremental_assign", [1])], [1]),
        ([("incremental_assign", [0]), ("incremental_assign", [1])], [0, 1]),
        ([("assign", [0, 1]), ("incremental_unassign", [0])], [1]),
    ],
)
def test_confluents_on_assign_pauses_the_partitions_that_it_omits(orders, calls, read):
    def on_assign(consumer, _):
        for method, numbers in calls:
            getattr(consumer, method)([confluent.TopicPartition(orders.name, n) for n in numbers])

    orders.fill(1)
    orders.fill(1, partition=1)
    with orders.confluent_consumer() as consumer:
        consumer.subscribe([orders.name], on_assign=on_assign)
        assert sorted(each.partition() for each in consumer.consume(len(read), LIMIT_S)) == read
        assert consumer.poll(0.1) is None


def test_confluents_on_assign_cannot_add_a_partition_that_the_group_has_not_assigned(orders):
    other = confluent.TopicPartition("other", 0)
    with orders.confluent_consumer() as consumer:
        consumer.subscribe([orders.name], on_assign=lambda own, given: own.assign([*given, other]))
        with pytest.raises(confluent.KafkaException, match="has not assigned other-0"):
            consumer.poll(LIMIT_S)


def test_confluents_incremental_calls_keep_the_positions_of_the_other_partitions(orders):
    orders.fill(2)
    first, second = (confluent.TopicPartition(orders.name, number, 0) for number in range(2))
    with orders.confluent_consumer() as consumer:
        consumer.unsubscribe()
        consumer.incremental_assign([first])
        assert consumer.poll(LIMIT_S).offset() == 0
        consumer.incremental_assign([second])
        assert len(consumer.assignment()) == 2
        consumer.incremental_unassign([second])
        assert [partition.partition for partition in consumer.assignment()] == [0]
        assert consumer.poll(LIMIT_S).offset() == 1
