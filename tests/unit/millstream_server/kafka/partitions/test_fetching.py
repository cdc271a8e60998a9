"""Fetch and ListOffsets on one node. A fetch that waits for a minute outlasts its client."""

import asyncio
import select
import threading

import pytest
from kio.schema.errors import ErrorCode

from millstream import Producer, TopicPartition
from millstream_server.kafka.partitions import early_answers, fetch_handler
from millstream_server.kafka.partitions.leaders import Leaders
from millstream_server.kafka.port.connection import Connection
from tests.fakes.kafka_batches import NOW_MS, Sent, kafka_batch, read_by_kafka
from tests.fakes.kafka_partitions import Requests, ask, results

ONE = kafka_batch([Sent()])


def offsets(response):
    return [[offset for offset, _ in read_by_kafka([one.records])] for one in results(response)]


def is_waiting(client):
    return not select.select([client.socket], [], [], 0.05)[0]


def test_every_version_gets_the_records_of_both_sides(cluster, client, topic):
    ask(client, topic.produce(ONE))
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic.name, b"ours", key=b"k", headers=[("n", b"v")], timestamp_ms=NOW_MS)
    for version in range(4, 18):
        result = ask(client, topic.fetch(0, version=version))
        ours = Sent(b"ours", b"k", NOW_MS, (("n", b"v"),))
        assert read_by_kafka([result.records]) == [(0, Sent()), (1, ours)]
        assert result.high_watermark == result.last_stable_offset == 2


@pytest.mark.parametrize("size", [10, 300_000])
def test_a_batch_comes_back_as_it_was_sent(client, topic, size):
    batch = kafka_batch([Sent(bytes(size)), Sent()])
    ask(client, topic.produce(batch))
    assert ask(client, topic.fetch(1)).records[16:] == batch[16:]


def test_only_the_first_batch_may_exceed_the_limit_of_a_response(client, new_topic, monkeypatch):
    topic = new_topic(2)
    for _ in range(2):
        client.call(topic.produce(ONE, ONE))
    assert offsets(client.call(topic.fetch(0, 0))) == [[0, 1], [0, 1]]
    assert offsets(client.call(topic.fetch(0, 0, max_bytes=1))) == [[0], []]
    assert offsets(client.call(topic.fetch(2, 0, max_bytes=0))) == [[], [0]]
    assert offsets(client.call(topic.fetch(0, 0, max_bytes=len(ONE) + 1))) == [[0], []]
    assert offsets(client.call(topic.fetch(0, 0, each_max=len(ONE)))) == [[0], [0]]
    monkeypatch.setattr(Connection, "short_of_memory", True)
    assert offsets(client.call(topic.fetch(0, 0))) == [[0], []]


@pytest.mark.parametrize("session_epoch", [-1, 0])
@pytest.mark.parametrize("size", [10, 200_000])
@pytest.mark.parametrize(
    ("batches", "served"), [(0.5, "01234"), (2, "0123401234"), (2.5, "0123401234")]
)
def test_full_responses_serve_every_partition_in_turn(
    client, new_topic, monkeypatch, batches, served, size, session_epoch
):
    topic, batch = new_topic(5), kafka_batch([Sent(bytes(size))])
    client.call(topic.produce(*[batch] * 5))
    monkeypatch.setattr(fetch_handler, "_RESPONSE_BYTES_MAX", int(batches * len(batch)))
    request, per_response = topic.fetch(*[0] * 5, session_epoch=session_epoch), len(served) // 5
    for start in range(0, len(served), per_response):
        found = [str(number) for number, some in enumerate(offsets(client.call(request))) if some]
        assert found == sorted(served[start : start + per_response])


def test_a_fetch_waits_for_as_many_bytes_as_it_asks_for(client, other, topic):
    client.send(topic.fetch(0, wait_s=60, min_bytes=1_000))
    ask(other, topic.produce(ONE))
    assert is_waiting(client)
    ask(other, topic.produce(kafka_batch([Sent(bytes(1_000))])))
    assert offsets(client.receive()) == [[0, 1]]


def test_when_the_time_is_up_a_fetch_gets_what_there_is(client, topic):
    assert offsets(client.call(topic.fetch(0, wait_s=0.01))) == [[]]
    ask(client, topic.produce(ONE))
    assert offsets(client.call(topic.fetch(0, wait_s=0.01, min_bytes=1_000))) == [[0]]


def test_a_fetch_stops_waiting_for_the_request_behind_it(client, topic):
    client.send(topic.fetch(0, wait_s=60))
    client.send(topic.list_offsets(-1))
    assert offsets(client.receive()) == [[]]
    assert results(client.receive())[0].offset == 0


def test_two_readers_of_one_connection_do_not_end_each_others_waits(client, topic, monkeypatch):
    monkeypatch.setattr(early_answers, "_INTERVAL_S", 3_600)
    client.send(topic.fetch(0, wait_s=60))
    for _ in range(4):
        client.send(topic.fetch(0, wait_s=60))
        assert offsets(client.receive()) == [[]]
    client.send(topic.fetch(0, wait_s=60))
    assert is_waiting(client)


def test_a_fetch_stops_waiting_when_its_topic_is_deleted(client, admin, topic):
    client.send(topic.fetch(0, wait_s=60))
    assert is_waiting(client)
    admin.delete_topics([topic.name])
    assert results(client.receive())[0].error_code == ErrorCode.unknown_topic_id


@pytest.mark.parametrize("offset", [-1, 0, 3])
def test_an_offset_outside_of_the_log_is_told_at_once(client, admin, topic, offset):
    for _ in range(2):
        ask(client, topic.produce(ONE))
    admin.delete_records({TopicPartition(topic.name, 0): 1})
    assert ask(client, topic.fetch(offset, wait_s=60)).error_code == ErrorCode.offset_out_of_range
    assert ask(client, topic.fetch(1)).log_start_offset == 1


def test_there_are_no_sessions(client, topic):
    opened = client.call(topic.fetch(0, session_epoch=0))
    assert (opened.error_code, opened.session_id) == (ErrorCode.none, 0)
    continued = client.call(topic.fetch(0, session_id=5, session_epoch=1))
    assert continued.error_code == ErrorCode.fetch_session_id_not_found


@pytest.mark.parametrize("version", [1, 10])
def test_offsets_are_found_by_place_and_by_time(client, topic, version):
    assert ask(client, topic.list_offsets(-3, version)).offset == -1
    ask(client, topic.produce(kafka_batch([Sent(time_ms=time) for time in (10, 30, 50, 40)])))
    expected = {-1: (4, -1), -2: (0, -1), -3: (2, 50), -5: (-1, -1), 20: (1, 30), 51: (-1, -1)}
    found = {time: ask(client, topic.list_offsets(time, version)) for time in expected}
    assert {time: (one.offset, one.timestamp) for time, one in found.items()} == expected


def test_the_end_is_that_of_when_the_request_came(client, other, admin, monkeypatch):
    came, appended = threading.Event(), threading.Event()

    async def wait(*_):
        came.set()
        await asyncio.to_thread(appended.wait)

    monkeypatch.setattr(Leaders, "wait_for_leadership", wait)
    topic = Requests("coming", bytes(16))
    client.send(topic.list_offsets(-1))
    came.wait()
    monkeypatch.undo()  # or the Produce might wait for itself
    admin.create_topics([topic.name])
    while ask(other, topic.produce(ONE, version=12)).error_code:
        pass
    appended.set()
    assert results(client.receive())[0].offset == 0
    assert ask(client, topic.list_offsets(-1)).offset == 1
