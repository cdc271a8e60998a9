"""Transactions of both producers, against a cluster inside this process."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from millstream import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    ClientClosedError,
    Consumer,
    InvalidConfigError,
    InvalidRequestError,
    InvalidTransactionStateError,
    InvalidTransactionTimeoutError,
    MillstreamError,
    NewTopic,
    PermissionDeniedError,
    Producer,
    ProducerFencedError,
    RebalanceListener,
    RecordTooLargeError,
    TimedOutError,
    TopicPartition,
    TransactionAbortedError,
    UnavailableError,
    UnsupportedError,
)
from millstream._client import methods
from millstream.compat import confluent
from millstream.testing import Cluster
from tests.fakes.broker import FakeCluster
from tests.fakes.transaction_world import LIMIT_S, World, copy, offsets_after, values
from tests.waiting import until, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as running:
        yield running


@pytest.fixture
def world(cluster: Cluster) -> Iterator[World]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield World(cluster, admin)


# ---- writing


def test_a_block_commits_and_an_exception_aborts(world: World) -> None:
    with world.producer() as producer:
        for value in (b"a", b"bad", b"interrupted", b"c"):
            with suppress(ValueError, KeyboardInterrupt), producer.transaction():
                for partition in range(2):
                    producer.send_and_wait(world.sink, value, partition=partition)
                if len(value) > 1:
                    raise ValueError if value == b"bad" else KeyboardInterrupt
    assert world.output() == [b"a", b"a", b"c", b"c"]
    assert len(world.output("read_uncommitted")) == 8


def test_a_commit_does_not_wait_for_linger_ms(world: World) -> None:
    with world.producer(linger_ms=3_600_000, delivery_timeout_ms=7_200_000) as producer:
        producer.begin_transaction()
        producer.send_many(world.sink, [b"a", b"b"])
        producer.commit_transaction(LIMIT_S)
    assert world.output() == [b"a", b"b"]


def test_calls_in_the_wrong_order_are_rejected(world: World) -> None:
    with world.producer() as producer:
        with pytest.raises(InvalidTransactionStateError, match="no transaction is open"):
            producer.send(world.sink, b"before")
        with pytest.raises(InvalidTransactionStateError, match="no transaction is open"):
            producer.commit_transaction()
        producer.abort_transaction()
        with producer.transaction():
            producer.send(world.sink, b"inside", partition=0)
            with pytest.raises(InvalidTransactionStateError, match="already open"):
                producer.transaction().__enter__()
        with pytest.raises(InvalidTransactionStateError, match="no transaction is open"):
            producer.send(world.sink, b"after", partition=0)
    assert world.output() == [b"inside"]


def test_unusable_settings_are_named(world: World) -> None:
    for settings, kind in (
        ({"transactional_id": ""}, InvalidConfigError),
        ({"transaction_timeout_ms": 2_000_000_000}, InvalidTransactionTimeoutError),
    ):
        with world.producer(**settings) as producer, pytest.raises(kind, match="transaction"):
            producer.init_transactions()
    with world.producer() as producer:
        for setting, value in (("enable_auto_commit", True), ("group_id", "")):
            with (
                world.consumer(**{setting: value}) as consumer,
                pytest.raises(InvalidConfigError, match=setting.replace("_", ".")),
            ):
                producer.transaction(consumer).__enter__()
        with pytest.raises(InvalidRequestError, match="expected a Consumer"):
            producer.transaction("readers").__enter__()


def test_a_server_without_transactions_is_explained() -> None:
    with (
        FakeCluster() as old,
        Producer(bootstrap_servers=old.bootstrap, transactional_id="t") as producer,
        pytest.raises(UnsupportedError, match="does not know this call"),
    ):
        producer.begin_transaction()


def test_a_rejected_record_prevents_the_commit_of_all_others(world: World) -> None:
    with world.producer() as producer:
        producer.begin_transaction()
        producer.send_and_wait(world.sink, b"good", partition=0)
        producer.send(world.sink, bytes(30_000), partition=1)
        with pytest.raises(RecordTooLargeError) as raised:
            producer.commit_transaction()
        assert raised.value.abortable
        with pytest.raises(RecordTooLargeError):
            producer.send(world.sink, b"more")
        producer.abort_transaction()
        with producer.transaction():
            producer.send(world.sink, b"next", partition=1)
    assert world.output() == [b"next"]


def test_a_purged_record_prevents_the_commit(world: World) -> None:
    with world.producer(linger_ms=3_600_000, delivery_timeout_ms=7_200_000) as producer:
        producer.begin_transaction()
        producer.send(world.sink, b"purged")
        producer.purge()
        with pytest.raises(MillstreamError) as raised:
            producer.commit_transaction()
        assert (raised.value.code, raised.value.abortable) == ("PURGED", True)


@pytest.mark.parametrize("kind", [AsyncProducer, Producer])
@pytest.mark.parametrize("how", ["send", "send_many", "delay", "produce"])
async def test_a_send_that_outlasts_its_transaction_does_not_join_the_next_one(
    world: World, monkeypatch: pytest.MonkeyPatch, kind: Any, how: str
) -> None:
    async def call(name: str, *arguments: Any, **options: Any) -> Any:
        if kind is Producer:
            return await asyncio.to_thread(getattr(producer, name), *arguments, **options)
        return await getattr(producer, name.replace("produce", "send"))(*arguments, **options)

    async def slow_lookup(*arguments: Any, **options: Any) -> Any:
        is_waiting.set()
        await until(may_continue.is_set)
        return await lookup(*arguments, **options)

    producer = world.producer(kind)
    is_waiting, may_continue = threading.Event(), threading.Event()
    lookup = producer._dispatcher._client.topic
    monkeypatch.setattr(producer._dispatcher._client, "topic", slow_lookup)
    if kind is AsyncProducer:
        await producer.start()
    await call("begin_transaction")
    sending = asyncio.create_task(
        call("send", world.sink, b"late", delay=1)
        if how == "delay"
        else call(how, world.sink, [b"late"] if how == "send_many" else b"late")
    )
    await until(is_waiting.is_set)
    await call("abort_transaction")
    await call("begin_transaction")
    may_continue.set()
    await asyncio.wait([sending])
    await call("commit_transaction")
    await call("close")
    assert world.output() == []
    assert isinstance(sending.exception(), InvalidTransactionStateError)


def test_a_send_of_another_thread_is_committed_or_fails(world: World) -> None:
    receipts, stop = {}, threading.Event()

    def send() -> None:
        number = 0
        while not stop.wait(0.0001):
            number += 1
            with suppress(InvalidTransactionStateError):
                receipts[b"%d" % number] = producer.send(world.sink, b"%d" % number)

    with world.producer() as producer:
        thread = threading.Thread(target=send)
        thread.start()
        try:
            for _ in range(10):
                with producer.transaction():
                    before = len(receipts)
                    wait_until(lambda goal=before: len(receipts) > goal, "a send", pause_s=0.001)
        finally:
            stop.set()
            thread.join()
        delivered = [value for value, one in receipts.items() if one.exception(LIMIT_S) is None]
    assert world.output() == sorted(delivered)


@pytest.mark.parametrize("partition", [None, 0, 1])
def test_a_second_producer_fences_the_first(world: World, partition: int | None) -> None:
    with world.producer() as first, world.producer() as second:
        first.begin_transaction()
        first.send_and_wait(world.sink, b"zombie", partition=0)
        with second.transaction():
            second.send(world.sink, b"successor", partition=0)
        if partition is not None:
            assert first.send(world.sink, b"zombie", partition=partition).exception()
        with pytest.raises(ProducerFencedError) as raised:
            first.commit_transaction()
        assert (raised.value.fatal, raised.value.indeterminate) == (True, False)
        with pytest.raises(ProducerFencedError):
            first.begin_transaction()
    assert world.output() == [b"successor"]


def test_a_block_reports_a_fencing_that_a_send_has_noticed(world: World) -> None:
    with (  # noqa: PT012
        world.producer() as first,
        world.producer() as second,
        pytest.raises(ProducerFencedError),
        first.transaction(),
    ):
        first.send_and_wait(world.sink, b"zombie", partition=0)
        second.init_transactions()
        first.send_and_wait(world.sink, b"zombie", partition=0)
    assert world.output() == []


@pytest.mark.parametrize("method", ["commit_transaction", "abort_transaction"])
def test_ending_a_transaction_inside_its_block_is_explained(world: World, method: str) -> None:
    with (
        world.producer() as producer,
        pytest.raises(InvalidTransactionStateError, match="before the end of its with block"),
        producer.transaction(),
    ):
        getattr(producer, method)()


@pytest.mark.parametrize("partition", [None, 0, 1])
def test_a_producer_continues_after_the_coordinator_has_aborted(
    world: World, partition: int | None
) -> None:
    with world.producer() as producer:
        producer.begin_transaction()
        producer.send_and_wait(world.sink, b"aborted", partition=0)
        world.admin.abort_transaction(world.id)
        world.wait_for_state("complete_abort")
        if partition is not None:
            error = producer.send(world.sink, b"late", partition=partition).exception()
            assert isinstance(error, TransactionAbortedError)
        with pytest.raises(TransactionAbortedError):
            producer.commit_transaction()
        producer.abort_transaction()
        with producer.transaction():
            producer.send(world.sink, b"next", partition=0)
    assert world.output() == [b"next"]


def test_a_transaction_times_out(world: World) -> None:
    with world.producer(transaction_timeout_ms=1) as producer:
        producer.begin_transaction()
        producer.send(world.sink, b"slow").exception()
        world.wait_for_state("complete_abort")
        with pytest.raises(TransactionAbortedError):
            producer.commit_transaction()
    assert world.output() == []


def test_only_the_last_producer_continues_after_its_id_has_expired() -> None:
    with (
        Cluster(config={"transactional.id.expiration.ms": 1000}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        world = World(cluster, admin)
        with world.producer() as fenced, world.producer() as producer:
            fenced.init_transactions()
            producer.init_transactions()
            wait_until(lambda: not admin.list_transactions(), "the expiry")
            with pytest.raises(ProducerFencedError), fenced.transaction():
                fenced.send(world.sink, b"first")
            with producer.transaction():
                producer.send(world.sink, b"second")
        assert world.output() == [b"second"]


def test_an_abort_does_not_wait_for_a_dead_leader() -> None:
    with (
        Cluster(brokers=2) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(
            bootstrap_servers=cluster.bootstrap_servers,
            transactional_id="t",
            delivery_timeout_ms=3_600_000,
        ) as producer,
    ):
        cluster_ids = [node.node_id for node in admin.describe_cluster().nodes if node.is_broker]
        admin.create_topics([NewTopic("t", 2, 1)])
        cluster.stop(cluster_ids[1])
        producer.begin_transaction()
        receipts = [producer.send("t", b"v", partition=number) for number in range(2)]
        with pytest.raises(TimedOutError):
            producer.commit_transaction(timeout=0.2)
        producer.abort_transaction(LIMIT_S)
        assert any(isinstance(one.exception(0), TransactionAbortedError) for one in receipts)


def test_closing_aborts_the_open_transaction(world: World) -> None:
    with world.producer(transaction_timeout_ms=3_600_000) as producer:
        producer.begin_transaction()
        producer.send_and_wait(world.sink, b"open")
    assert world.output() == []


def test_closing_warns_about_a_transaction_whose_records_are_still_buffered(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    with world.producer(linger_ms=3_600_000, delivery_timeout_ms=7_200_000) as producer:
        producer.begin_transaction()
        producer.send(world.sink, b"forgotten")
    assert "closing with an open transaction" in caplog.text


def test_closing_inside_a_block_aborts_and_rewinds(world: World) -> None:
    world.feed(b"a")
    with world.producer() as producer, world.consumer() as consumer:
        with pytest.raises(ClientClosedError), producer.transaction(consumer) as (record,):  # noqa: PT012
            producer.send_and_wait(world.sink, record.value)
            producer.close()
        assert values(consumer.consume(1, LIMIT_S)) == [b"a"]
    assert world.output() == []


def test_closing_the_consumer_inside_a_block_aborts(world: World) -> None:
    world.feed(b"a")
    with world.producer() as producer, world.consumer() as consumer:
        with pytest.raises(ClientClosedError), producer.transaction(consumer) as (record,):  # noqa: PT012
            producer.send_and_wait(world.sink, record.value)
            consumer.close()
        with producer.transaction():
            producer.send(world.sink, b"next")
    assert world.output() == [b"next"]


def test_the_exit_aborts_the_open_transaction_and_a_forked_child_does_not(world: World) -> None:
    program = f"""
import os, sys, millstream
producer = millstream.Producer(
    bootstrap_servers={world.servers!r}, transactional_id="exit", transaction_timeout_ms=3_600_000
)
with producer.transaction():
    producer.send_and_wait({world.sink!r}, b"committed")
    if os.fork() == 0:
        sys.exit()
    os.wait()
producer.begin_transaction()
producer.send_and_wait({world.sink!r}, b"open")
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert done.stderr.count(b"exiting with an open transaction") == 1
    assert world.output() == [b"committed"]


# ---- lost requests and responses


class Ends:
    """Intercepts a producer's EndTransaction calls. Each script entry handles one attempt."""

    def __init__(self, producer: AsyncProducer) -> None:
        self.script: list[Callable[[Callable[[], Any]], Any]] = []
        self.count = 0
        call_once = producer._client._call_once

        async def intercept(method: Any, *arguments: Any) -> Any:
            if method is methods.END_TRANSACTION:
                self.count += 1
                if self.script:
                    return await self.script.pop(0)(lambda: call_once(method, *arguments))
            return await call_once(method, *arguments)

        producer._client._call_once = intercept


async def lose_response(call: Callable[[], Any]) -> None:
    await call()
    raise UnavailableError("the response was lost")


async def test_a_commit_is_retried_until_its_outcome_is_known(world: World) -> None:
    async with world.producer(AsyncProducer, retry_backoff_ms=1) as producer:
        Ends(producer).script += [lose_response] * 3
        for value in (b"a", b"b"):
            async with producer.transaction():
                await producer.send(world.sink, value, partition=0)
    assert world.output() == [b"a", b"b"]


async def test_an_error_after_a_lost_response_is_indeterminate(world: World) -> None:
    async def deny(_: object) -> None:
        raise PermissionDeniedError("the permission was revoked")

    async with world.producer(AsyncProducer) as producer:
        Ends(producer).script += [lose_response, deny]
        await producer.begin_transaction()
        await producer.send(world.sink, b"a")
        with pytest.raises(PermissionDeniedError) as raised:
            await producer.commit_transaction()
        error = raised.value
        assert (error.indeterminate, error.fatal, error.abortable) == (True, True, False)
    assert world.output() == [b"a"]


@pytest.mark.parametrize("then", ["commit", "abort"])
async def test_a_commit_continues_after_its_timeout(world: World, then: str) -> None:
    arrived, released = asyncio.Event(), asyncio.Event()

    async def hold(call: Callable[[], Any]) -> Any:
        arrived.set()
        await released.wait()
        return await call()

    async with world.producer(AsyncProducer) as producer:
        Ends(producer).script.append(hold)
        await producer.begin_transaction()
        await producer.send(world.sink, b"a")
        with pytest.raises(TimedOutError) as raised:
            await producer.commit_transaction(timeout=0)
        assert raised.value.indeterminate
        await arrived.wait()
        with pytest.raises(InvalidTransactionStateError):
            await producer.send(world.sink, b"during")
        released.set()
        if then == "commit":
            await producer.commit_transaction()
        else:
            with pytest.raises(InvalidTransactionStateError, match="commit has succeeded"):
                await producer.abort_transaction()
        async with producer.transaction():
            await producer.send(world.sink, b"b")
    assert world.output() == [b"a", b"b"]


async def test_an_empty_transaction_makes_no_request(world: World) -> None:
    async with world.producer(AsyncProducer) as producer:
        ends = Ends(producer)
        async with producer.transaction():
            pass
        assert ends.count == 0


async def test_cancellation_aborts_and_rewinds(world: World) -> None:
    world.feed(b"a")
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        sent = asyncio.Event()

        async def process(*, stalls: bool) -> None:
            async with producer.transaction(consumer) as records:
                for record in records:
                    await producer.send_and_wait(world.sink, record.value)
                sent.set()
                if stalls:
                    await asyncio.Event().wait()

        task = asyncio.create_task(process(stalls=True))
        await sent.wait()
        task.cancel()
        await asyncio.wait((task,))
        assert task.cancelled()
        await process(stalls=False)
    assert world.output() == [b"a"]


# ---- with a consumer


def test_offsets_are_committed_only_with_their_transaction(world: World) -> None:
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as consumer:
        with producer.transaction():
            copy(world, producer, records := consumer.consume(2, LIMIT_S))
            producer.send_offsets(consumer, offsets_after(records))
        world.feed(b"c", b"d")
        producer.begin_transaction()
        copy(world, producer, records := consumer.consume(2, LIMIT_S))
        producer.send_offsets(consumer, offsets_after(records))
        producer.abort_transaction()
        assert values(consumer.consume(2, LIMIT_S)) == [b"c", b"d"]
    assert (world.output(), world.uncommitted()) == ([b"a", b"b"], [b"c", b"d"])


def test_a_plain_commit_cannot_bypass_the_transaction(world: World) -> None:
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as consumer:
        with (
            pytest.raises(InvalidTransactionStateError, match="would bypass"),
            producer.transaction(consumer),
        ):
            consumer.commit()
        assert values(consumer.consume(2, LIMIT_S)) == [b"a", b"b"]
        with pytest.raises(InvalidTransactionStateError):
            consumer.commit(asynchronous=True)


def test_only_the_named_offsets_are_committed(world: World) -> None:
    world.feed(b"a", b"b", b"c", b"d", b"e", b"f")
    first = TopicPartition(world.source, 0)
    with world.producer() as producer, world.consumer() as consumer:
        with producer.transaction():
            consumer.consume(6, LIMIT_S)
            producer.send_offsets(consumer, {first: (2, "note")})
            with pytest.raises(TypeError):
                producer.send_offsets(consumer)
        world.wait_for_state("complete_commit")
        assert consumer.committed_offsets([first])[first][:2] == (2, "note")
    assert world.uncommitted() == [b"b", b"d", b"e", b"f"]


def test_an_abort_before_the_first_offsets_loses_no_input(world: World) -> None:
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as consumer:
        producer.begin_transaction()
        copy(world, producer, records := consumer.consume(2, LIMIT_S))
        producer.abort_transaction()
        with pytest.raises(TransactionAbortedError), producer.transaction():
            producer.send_offsets(consumer, offsets_after(records))
        assert values(consumer.consume(2, LIMIT_S)) == [b"a", b"b"]


def test_records_from_before_an_abort_cannot_be_committed(world: World) -> None:
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as consumer:
        with suppress(ValueError), producer.transaction(consumer) as polled:
            records = list(polled)
            raise ValueError
        with (  # noqa: PT012
            pytest.raises(InvalidTransactionStateError, match="poll again"),
            producer.transaction(),
        ):
            copy(world, producer, records)
            producer.send_offsets(consumer, offsets_after(records))
    assert world.output() == []


def share(first: Consumer, second: Consumer) -> list[Any]:
    """Poll until each member has one partition, and return the second member's records."""
    records = []

    def is_shared() -> bool:
        assert first.poll(0.01) is None
        records.extend(second.consume(10, 0.01))
        return len(first.assignment()) == len(second.assignment()) == 1

    wait_until(is_shared, "the rebalance")
    return records


def test_a_rebalance_in_a_transaction_neither_duplicates_nor_loses_output(world: World) -> None:
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as first:
        producer.begin_transaction()
        copy(world, producer, records := first.consume(2, LIMIT_S))
        with world.consumer() as second, world.producer(transactional_id="second") as other:
            moved = share(first, second) or second.consume(1, LIMIT_S)
            with other.transaction():
                copy(world, other, moved)
                other.send_offsets(second, offsets_after(moved))
            with pytest.raises(TransactionAbortedError, match="has lost"):
                producer.send_offsets(first, offsets_after(records))
            with pytest.raises(TransactionAbortedError):
                producer.commit_transaction()
            producer.abort_transaction()
            with producer.transaction(first) as records:
                copy(world, producer, records)
    assert world.output() == [b"a", b"b"]


def test_a_listener_can_commit_before_a_partition_is_revoked(world: World) -> None:
    class Committing(RebalanceListener):
        def on_revoke(self, partitions: list[TopicPartition]) -> None:
            if len(partitions) == 1 and first.assignment():
                producer.send_offsets(first, offsets_after(records))
                producer.commit_transaction()

    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as first:
        first.subscribe([world.source], listener=Committing())
        producer.begin_transaction()
        copy(world, producer, records := first.consume(2, LIMIT_S))
        with world.consumer() as second:
            assert share(first, second) == []
            assert [second.position(name) for name in second.assignment()] == [1]
    assert world.output() == [b"a", b"b"]


async def test_a_partition_that_returns_before_its_offset_is_stored_aborts(world: World) -> None:
    """The consumer finds no pending offset, so it would deliver the same record again."""
    world.feed(b"a")
    name = TopicPartition(world.source, 0)
    consumer = AsyncConsumer(
        bootstrap_servers=world.servers,
        group_id=world.id,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    )
    async with world.producer(AsyncProducer) as producer, consumer:
        commit_offsets = producer._transactions._calls.commit_offsets

        async def overtaken(*arguments: Any) -> None:
            consumer.assign([])
            consumer.assign([name])
            assert await consumer.position(name) == 0
            await commit_offsets(*arguments)

        producer._transactions._calls.commit_offsets = overtaken
        consumer.assign([name])
        with pytest.raises(TransactionAbortedError, match="assigned to the consumer again"):
            async with producer.transaction(consumer) as records:
                await producer.send(world.sink, next(records).value)
        assert (await consumer.getone()).value == b"a"
    assert world.output() == []


def test_a_new_owner_waits_for_pending_offsets_and_says_so(
    world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("millstream._consumer.starting_offsets._PENDING_WARNING_MS", 0)
    advice = f"transaction list --group {world.id}"
    world.feed(b"a", b"b")
    with world.producer() as producer:
        producer.begin_transaction()
        with world.consumer() as first:
            producer.send_offsets(first, offsets_after(first.consume(2, LIMIT_S)))
        with world.consumer() as second:
            wait_until(lambda: second.poll(0.01) or second.assignment(), "partitions")
            wait_until(lambda: advice in caplog.text, "the warning")
            assert second.poll(0.3) is None
            producer.commit_transaction()
            world.feed(b"c")
            assert second.getone().value == b"c"
    assert caplog.text.count(advice) == 1


def test_ends_and_lag_follow_the_isolation_level(world: World) -> None:
    name = TopicPartition(world.source, 0)
    with (
        world.producer() as producer,
        world.consumer(group_id="") as committed,
        world.consumer(group_id="", isolation_level="read_uncommitted") as uncommitted,
    ):
        world.feed(b"plain")
        producer.begin_transaction()
        producer.send_and_wait(world.source, b"open", partition=0)
        assert values(uncommitted.consume(2, LIMIT_S)) == [b"open", b"plain"]
        assert committed.getone().value == b"plain"
        assert (committed.end_offsets([name])[name], committed.lag(name)) == (1, 0)
        assert uncommitted.end_offsets([name])[name] == 2
        producer.abort_transaction()

        def is_at_the_end() -> bool:
            assert committed.poll(0.01) is None
            return committed.position(name) == 3

        wait_until(is_at_the_end, "the position after the marker")
        assert (committed.end_offsets([name])[name], committed.lag(name)) == (3, 0)


def test_the_methods_of_confluent_kafka_work(world: World) -> None:
    world.feed(b"a")
    servers = {"bootstrap.servers": world.servers}
    reading = {"group.id": world.id, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with (
        confluent.Producer({**servers, "transactional.id": world.id}) as producer,
        confluent.Consumer({**servers, **reading}) as consumer,
    ):
        consumer.subscribe([world.source])
        with pytest.raises(confluent.KafkaException, match="TIMED_OUT"):
            producer.init_transactions(0)
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        producer.produce(world.sink, consumer.poll(LIMIT_S).value())
        positions = consumer.position(consumer.assignment())
        with pytest.raises(TypeError, match="consumer_group_metadata"):
            producer.send_offsets_to_transaction(positions, world.id)
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), LIMIT_S)
        producer.commit_transaction()
        world.wait_for_state("complete_commit")
        assert [one.offset for one in consumer.committed(positions)] == [1, 0]
        producer.begin_transaction()
        producer.produce(world.sink, bytes(30_000))
        with pytest.raises(confluent.KafkaException) as raised:
            producer.commit_transaction()
        assert raised.value.args[0].txn_requires_abort()
        producer.abort_transaction()
    assert world.output() == [b"a"]


@pytest.mark.parametrize("words", ["transactional id", "transactional_id"])
def test_a_denial_names_the_transactional_id(words: str) -> None:
    error = PermissionDeniedError(f"User:a does not have the permission WRITE on the {words} 't'")
    assert (error.resource_type, error.resource) == ("transactional_id", "t")


async def test_a_caller_does_not_wait_for_the_timeout_of_an_earlier_initialization() -> None:
    with Cluster() as stopping:
        settings = {"bootstrap_servers": stopping.bootstrap_servers, "transactional_id": "shared"}
        async with AsyncProducer(**settings) as producer:
            stopping.kill(1)
            patient = asyncio.create_task(producer.init_transactions(timeout=3_600))
            await asyncio.sleep(0)
            with pytest.raises(TimedOutError, match="an earlier call of init_transactions"):
                await producer.init_transactions(timeout=0.01)
            patient.cancel()
