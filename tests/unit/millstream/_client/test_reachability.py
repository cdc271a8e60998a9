"""A node that advertises an address which the client cannot reach, as behind a port mapping."""

import logging
import re
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from millstream import Admin, AsyncAdmin, AsyncProducer, MillstreamError, Producer, TimedOutError
from millstream._client.offsets import TopicPartition
from tests.fakes.broker import FakeCluster
from tests.fakes.consuming import cluster as fetch_cluster
from tests.fakes.consuming import consumer
from tests.waiting import until

# Enough to fetch the metadata and to be refused, also on a busy machine.
LIMIT_MS = 2_000
SHORT = {"request_timeout_ms": LIMIT_MS - 100, "delivery_timeout_ms": LIMIT_MS}


@pytest.fixture
def nowhere() -> Iterator[int]:
    """A port that nobody can connect to, and nobody else can take."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield taken.getsockname()[1]


@pytest.fixture
def mapped(nowhere: int) -> Iterator[FakeCluster]:
    with FakeCluster() as running:
        running.create_topic("t")
        running.brokers[0].advertised_port = nowhere
        running.bump()
        yield running


def _check(error: BaseException | None, port: int, caplog: pytest.LogCaptureFixture) -> None:
    expected = re.compile(rf"node 1 .*127\.0\.0\.1:{port}, .*advertised\.listeners")
    assert isinstance(error, MillstreamError)
    assert expected.search(str(error)), error
    assert error.details["advertised_address"] == f"127.0.0.1:{port}"
    told = [entry for entry in caplog.records if entry.name == "millstream.reach"]
    assert [entry.levelno for entry in told] == [logging.WARNING]
    assert expected.search(told[0].getMessage())


def test_a_producer_tells_which_address_it_cannot_reach(
    mapped: FakeCluster, nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    with Producer(bootstrap_servers=mapped.bootstrap, **SHORT) as producer:
        _check(producer.send("t", b"v").exception(), nowhere, caplog)


def test_so_does_a_wait_that_the_caller_bounds(
    mapped: FakeCluster, nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    with Producer(bootstrap_servers=mapped.bootstrap) as producer:
        receipt = producer.send("t", b"v")
        with pytest.raises(TimedOutError) as caught:
            receipt.result(timeout=LIMIT_MS / 1000)
        _check(caught.value, nowhere, caplog)
        producer.purge()


async def test_so_does_an_async_producer(
    mapped: FakeCluster, nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    async with AsyncProducer(bootstrap_servers=mapped.bootstrap, **SHORT) as producer:
        with pytest.raises(MillstreamError) as caught:
            await producer.send_and_wait("t", b"v")
        _check(caught.value, nowhere, caplog)


async def test_so_does_a_flush_that_times_out(mapped: FakeCluster) -> None:
    async with AsyncProducer(bootstrap_servers=mapped.bootstrap) as producer:
        receipt = await producer.send("t", b"v")
        await until(lambda: receipt.batch.last_failure, "the first attempt")
        with pytest.raises(TimedOutError, match=r"advertised\.listeners"):
            await producer.flush(timeout=0.01)
        producer.purge()


def test_so_does_an_admin_that_asks_one_broker(
    mapped: FakeCluster, nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    options = {"bootstrap_servers": mapped.bootstrap, "default_api_timeout_ms": LIMIT_MS}
    with Admin(**options) as admin, pytest.raises(MillstreamError) as caught:
        admin.describe_log_dirs()
    _check(caught.value, nowhere, caplog)


async def test_so_does_an_async_admin(
    mapped: FakeCluster, nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    options = {"bootstrap_servers": mapped.bootstrap, "default_api_timeout_ms": LIMIT_MS}
    async with AsyncAdmin(**options) as admin:
        with pytest.raises(MillstreamError) as caught:
            await admin.describe_log_dirs()
    _check(caught.value, nowhere, caplog)


async def test_a_consumer_that_gets_nothing_tells_why_in_its_log(
    nowhere: int, caplog: pytest.LogCaptureFixture
) -> None:
    async with fetch_cluster() as broker:
        broker.advertised = f"127.0.0.1:{nowhere}"
        async with consumer(broker) as reader:
            reader.assign([TopicPartition("logs", 0)])
            assert await reader.getmany(timeout_ms=LIMIT_MS) == {}
    (told,) = [entry.getMessage() for entry in caplog.records if entry.name == "millstream.reach"]
    assert f"127.0.0.1:{nowhere}" in told


async def test_a_member_of_a_group_tells_why_it_cannot_commit(nowhere: int) -> None:
    async with fetch_cluster() as broker:
        broker.advertised = f"127.0.0.1:{nowhere}"
        options = {"group_id": "g", "default_api_timeout_ms": LIMIT_MS}
        async with consumer(broker, "logs", **options) as reader:
            with pytest.raises(MillstreamError, match=rf"127\.0\.0\.1:{nowhere}.*advertised"):
                await reader.committed(TopicPartition("logs", 0))
            with pytest.raises(TimedOutError, match=rf"127\.0\.0\.1:{nowhere}.*advertised"):
                await reader.commit({TopicPartition("logs", 0): 1})


async def test_a_node_that_answered_before_is_not_told_to_advertise_another_address(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with FakeCluster(2) as running:
        running.create_topic("t", 2)
        first = running.brokers[0].address
        with Producer(bootstrap_servers=first, **SHORT) as producer:
            producer.send("t", b"v", partition=1).result()
            running.brokers[1].stop()
            error = producer.send("t", b"v", partition=1).exception()
    assert isinstance(error, MillstreamError)
    assert "advertised" not in str(error)
    # Records that other tests left behind may be told here too.
    address = running.brokers[1].address
    assert not [text for text in caplog.messages if "advertise" in text and address in text]


@pytest.mark.slow
def test_the_command_line_tells_it_at_once_and_keeps_to_its_timeout(
    mapped: FakeCluster, nowhere: int
) -> None:
    command = [sys.executable, "-m", "millstream_server.cli", "produce", "t"]
    done = subprocess.run(
        [*command, "-b", mapped.bootstrap, "--timeout", "2s"],
        input=b"v\n",
        capture_output=True,
        timeout=60,
        check=False,
    )
    first, last = done.stderr.decode().splitlines()
    assert first.startswith(f"node 1 cannot be reached at 127.0.0.1:{nowhere}")
    assert last.startswith("millstream: 1 of 1 records were not sent")
    assert "advertised.listeners" in last
    assert done.returncode == 68
