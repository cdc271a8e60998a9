"""Conversion between records and the columns of data libraries, in both directions."""

from typing import Any

import pytest

from millstream import AsyncProducer, Consumer, InvalidRequestError, Producer
from millstream._client.offsets import TopicPartition
from millstream._fetch.decode import decode_columns, decode_to_arrow
from millstream.record import build_batch, encode_records
from millstream.record.batch import broker_head
from millstream.record.columns import CorruptRecordsError
from millstream.testing import Cluster
from tests.fakes.fetch_broker import received

arrow = pytest.importorskip("pyarrow")
P0 = TopicPartition("logs", 0)


def _batch(**columns: Any) -> bytes:
    values = columns.pop("values", [b"a", None, b"", b"dd"])
    return _stored(encode_records(values, **columns), len(values))


def _stored(payload: bytes, count: int) -> bytes:
    now_ms = 1_700_000_000_000
    produced = build_batch(
        payload,
        record_count=count,
        base_timestamp_ms=now_ms,
        max_timestamp_ms=now_ms + 9,
        attributes=0,
    )
    head = broker_head(
        int.from_bytes(produced[38:42], "little"),
        base_offset=0,
        leader_epoch=1,
        append_timestamp_ms=now_ms,
        synced_end_offset=0,
    )
    return head + produced[42:]


@pytest.mark.parametrize(
    "columns",
    [
        {},
        {"keys": [b"k", b"", None, b"k"]},
        {"timestamp_deltas_ms": [0, 3, 5, 9]},
        {"headers": [[("a", b"1"), ("b", None)], [], [("a", b"")], []]},
        {"values": [None, None]},
    ],
)
@pytest.mark.parametrize("position", [0, 1, 3])
def test_both_ways_to_arrow_say_the_same(columns: dict[str, Any], position: int) -> None:
    batch = _batch(**columns)
    options = {"log_append_time": False, "check_crcs": True}
    objects, *after = decode_columns(P0, received(batch), position, **options)
    made, *after_too = decode_to_arrow(P0, received(batch), position, **options)
    assert after == after_too
    if objects is None:
        assert made is None
        return
    assert made.equals(objects.to_arrow())
    assert made.column("offset").to_pylist() == list(objects.offsets)
    assert made.column("value").to_pylist() == (objects.values or [None] * len(objects))
    assert made.column("topic").to_pylist() == ["logs"] * len(objects)


def test_a_batch_with_wrong_ends_is_refused() -> None:
    payload = encode_records([b"aaaa", b"bb", b"c"])
    good = (4).to_bytes(4, "little") + (6).to_bytes(4, "little")
    assert payload.count(good) == 1
    bad = payload.replace(good, (2**31).to_bytes(4, "little") + (6).to_bytes(4, "little"))
    with pytest.raises(CorruptRecordsError):
        decode_to_arrow(P0, received(_stored(bad, 3)), 0, log_append_time=False, check_crcs=True)


def test_columns_go_in_and_come_out() -> None:
    numpy = pytest.importorskip("numpy")
    with Cluster() as cluster:
        options = {"bootstrap_servers": cluster.bootstrap_servers}
        with Producer(**options) as producer:
            for values in (
                arrow.array(["ä", "b"]),
                arrow.chunked_array([[b"c"], [None]]),
                numpy.array([b"e", b"f"]),
                ("g", b"h"),
            ):
                producer.send_many("logs", values)
        with Consumer("logs", auto_offset_reset="earliest", **options) as consumer:
            found: list[Any] = []
            while len(found) < 8:
                batch = consumer.consume_arrow(10)
                found += batch.column("value").to_pylist()
                assert batch.schema.metadata[b"topic"] == b"logs"
            assert found == ["ä".encode(), b"b", b"c", None, b"e", b"f", b"g", b"h"]
            consumer.seek_to_beginning()
            batch = consumer.consume_batch(10)
            assert batch is not None
            assert batch.to_arrow().column("offset")[0].as_py() == 0


async def test_numbers_are_no_values() -> None:
    numpy = pytest.importorskip("numpy")
    with Cluster() as cluster:
        async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            with pytest.raises(InvalidRequestError, match="must be bytes, str or None"):
                await producer.send_many("logs", numpy.array([1, 2]))
