"""``send_many`` with headers and timestamps stores the same records as ``send``."""

import random
from collections.abc import Iterator
from typing import Any

import numpy
import pytest

from millstream import AsyncProducer, InvalidRequestError, Producer, RecordTooLargeError
from tests.fakes.broker import FakeCluster

_DAY_MS = 86_400_000


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as running:
        running.create_topic("t", 2)
        yield running


@pytest.mark.parametrize("key_choices", [None, [b"k"], [b""], [b"a", b"d", b"", None]])
@pytest.mark.parametrize("limits", [{}, {"batch_size": 700, "buffer_memory": 16_384}])
def test_every_record_keeps_its_headers_timestamp_and_order(
    cluster: FakeCluster, key_choices: Any, limits: Any
) -> None:
    chance = random.Random(1)
    count = 400
    values = [chance.choice([None, b"", b"%d" % number * 40]) for number in range(count)]
    keys = key_choices and chance.choices(key_choices, k=count)
    headers = chance.choices([None, [], [("a", b"1")], [("é", None), ("é", b"")]], k=count)
    # One batch cannot hold timestamps that are more than 24 days apart.
    times_ms = chance.choices([0, 5, 20 * _DAY_MS, 90 * _DAY_MS], [30, 30, 5, 1], k=count)
    with Producer(bootstrap_servers=cluster.bootstrap, **limits) as producer:
        receipts = producer.send_many("t", values, keys, headers=headers, timestamps_ms=times_ms)
        places = receipts.result(30)
        for key in filter(None, key_choices or ()):
            partitions = {
                place.partition for place, own in zip(places, keys, strict=True) if own == key
            }
            assert partitions == {producer.send_and_wait("t", b"", key).partition}
    logs = [iter(cluster.log("t", partition).records) for partition in range(2)]
    stored = [next(logs[place.partition]) for place in places]
    assert [record.value for record in stored] == values
    assert [record.key for record in stored] == (keys or [None] * count)
    assert [list(record.headers) for record in stored] == [pairs or [] for pairs in headers]
    assert [record.timestamp_ms for record in stored] == times_ms
    assert [place.timestamp_ms for place in places] == times_ms


async def test_other_records_of_the_batch_do_not_inherit_headers_or_timestamps(
    cluster: FakeCluster,
) -> None:
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap, linger_ms=10_000) as producer:
        first = await producer.send("t", "first", partition=0)
        await producer.flush()
        past_ms = first.result().timestamp_ms - _DAY_MS
        column: Any = numpy.array([past_ms])
        await producer.send_many("t", ["headers"], partition=0, headers=[{"a": "1"}])
        await producer.send_many("t", ["old"], partition=0, timestamps_ms=column)
        await producer.send("t", "plain", partition=0)
    records = cluster.log("t", 0).records[1:]
    assert [list(record.headers) for record in records] == [[("a", b"1")], [], []]
    assert [record.timestamp_ms == past_ms for record in records] == [False, True, False]


def test_headers_count_towards_the_size_limit_of_each_record(cluster: FakeCluster) -> None:
    values = [b"small", b"x" * 1998, b"x" * 1999, b"later"]
    with (
        Producer(bootstrap_servers=cluster.bootstrap, max_request_size=2000) as producer,
        pytest.raises(RecordTooLargeError, match="2001 bytes"),
    ):
        producer.send_many("t", values, partition=0, headers=[{"a": "1"}] * 4)
    assert cluster.values("t", 0) == values[:2]


def test_invalid_headers_or_timestamps_reject_the_whole_call(cluster: FakeCluster) -> None:
    cases: list[tuple[Any, str]] = [
        ({"headers": [None]}, "1 headers for 2 values"),
        ({"headers": {"a": "1", "b": "2"}}, "one item for each value"),
        ({"headers": [("id", "42"), ("to", "me")]}, "pairs for each value"),
        ({"headers": [None, {1: "a"}]}, "name must be a string"),
        ({"timestamps_ms": 5}, "one item for each value"),
        ({"timestamps_ms": [1, 2, 3]}, "3 timestamps_ms for 2 values"),
        *(({"timestamps_ms": [1, bad]}, f"not {bad}") for bad in (-1, 10**18, 1.5, None)),
    ]
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        for arguments, message in cases:
            with pytest.raises(InvalidRequestError, match=message):
                producer.send_many("t", ["a", "b"], partition=0, **arguments)
        assert producer.send_many("t", [], [], headers=[], timestamps_ms=[]).result() == []
    assert cluster.values("t", 0) == []
