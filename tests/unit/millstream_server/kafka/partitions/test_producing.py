"""Produce on one node."""

import gzip
import time
from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from millstream import Consumer
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce import kafka_intake
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.replicas.replica import Replica
from millstream_server.kafka.partitions.produce_handler import ProduceHandler
from tests.fakes.kafka_batches import MIB, Sent, changed, kafka_batch, read_by_kafka
from tests.fakes.kafka_partitions import Requests, ask, results

ONE = kafka_batch([Sent()])


def numbered(sequence):
    return kafka_batch([Sent(b"%d" % sequence)], producer_id=77, sequence=sequence)


def values(client, topic, count):
    found = []
    while len(found) < count:
        found += read_by_kafka([ask(client, topic.fetch(len(found), wait_s=20)).records])
    return [int(one.value) for _, one in found]


def at_once(client, requests):
    for request in requests:
        client.send(request)
    return [results(client.receive())[0] for _ in requests]


def test_every_version_appends_what_the_sdk_then_reads(cluster, client, topic):
    sent = [Sent(b"%d" % n, b"key", 1_000 + n, (("name", None),)) for n in range(3, 14)]
    for offset, one in enumerate(sent):
        result = ask(client, topic.produce(kafka_batch([one]), version=int(one.value)))
        assert (result.error_code, result.base_offset) == (ErrorCode.none, offset)
    servers = cluster.bootstrap_servers
    with Consumer(topic.name, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        for one, read in zip(sent, consumer, strict=False):
            assert one == (read.value, read.key, read.timestamp_ms, tuple(read.headers))


def test_each_partition_has_its_own_result(client, new_topic):
    topic = new_topic(2, {"max.message.bytes": "1024"})
    found = results(client.call(topic.produce(kafka_batch([Sent(bytes(2000))]), ONE, ONE)))
    assert [one.error_code.name for one in found] == [
        "message_too_large",
        "none",
        "unknown_topic_or_partition",
    ]
    assert "max.message.bytes=1024" in found[0].error_message
    assert ask(client, topic.produce(ONE)).base_offset == 0


def test_an_unknown_topic_is_told_by_name_or_by_id(client):
    missing = Requests("missing", bytes(range(16)))
    codes = [ask(client, missing.produce(ONE, version=n)).error_code.name for n in (12, 13)]
    assert codes == ["unknown_topic_or_partition", "unknown_topic_id"]


def test_acks_of_two_is_refused(client, topic):
    assert ask(client, topic.produce(ONE, acks=2)).error_code == ErrorCode.invalid_required_acks


def test_the_time_of_the_append_is_told_where_it_counts(client, new_topic, topic):
    dated = new_topic(1, {"message.timestamp.type": "LogAppendTime"})
    assert ask(client, dated.produce(ONE)).log_append_time is not None
    assert ask(client, topic.produce(ONE)).log_append_time is None


def test_with_acks_zero_all_is_stored_although_the_client_closes_at_once(client, other, topic):
    for number in range(600):
        client.send(topic.produce(kafka_batch([Sent(b"%d" % number)]), acks=0), answered=False)
    client.close()
    assert values(other, topic, 600) == list(range(600))


def test_a_bug_in_the_callback_of_an_append_closes_only_its_connection(
    client, other, topic, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr(ProduceHandler, "_done", lambda *_: 1 / 0)
        with pytest.raises(ConnectionError):
            client.call(topic.produce(ONE))
    assert ask(other, topic.produce(ONE)).base_offset == 1


def test_with_acks_zero_an_error_closes_the_connection(client, topic):
    with pytest.raises(ConnectionError):
        client.call(topic.produce(ONE, ONE, acks=0))


@pytest.mark.parametrize(
    ("make", "code"),
    [
        (lambda: ONE[:-1] + b"x", "corrupt_message"),
        (lambda: changed(ONE, 1200 * gzip.compress(bytes(MIB)), attributes=1), "message_too_large"),
    ],
)
def test_a_bad_batch_is_answered_and_its_connection_closed(client, other, topic, make, code):
    assert ask(client, topic.produce(make())).error_code.name == code
    with pytest.raises(ConnectionError):
        client.receive_frame()
    assert ask(other, topic.produce(ONE)).base_offset == 0


def test_an_invalid_batch_leaves_its_connection_open(client, topic):
    batches = (None, changed(ONE, b"\x7f"), changed(ONE, magic=1), ONE)
    assert [one.error_code for one in at_once(client, [*map(topic.produce, batches)])] == [
        ErrorCode.invalid_record,
        ErrorCode.invalid_record,
        ErrorCode.unsupported_for_message_format,
        ErrorCode.none,
    ]


def test_a_partition_that_is_named_many_times_is_written_once(client, topic):
    request = topic.produce(ONE)
    first, *others = client.call(replace(request, topic_data=3_000 * request.topic_data)).responses
    assert first.partition_responses[0].base_offset == 0
    assert {one.partition_responses[0].error_code for one in others} == {ErrorCode.invalid_record}


def test_requests_for_a_missing_topic_do_not_each_wait_for_it(client, topic):
    # If each request waited, the test would time out.
    missing = Requests("missing", bytes(range(16))).produce(ONE)
    assert at_once(client, [*[missing] * 1_000, topic.produce(ONE)])[-1].base_offset == 0


def test_a_repeat_is_stored_once_and_a_gap_not_at_all(client, topic):
    found = at_once(client, [topic.produce(numbered(n)) for n in (40, 41, 40, 41, 43, 42)])
    assert [one.base_offset for one in found] == [0, 1, 0, 1, -1, 2]
    assert found[4].error_code == ErrorCode.out_of_order_sequence_number
    assert values(client, topic, 3) == [40, 41, 42]


@pytest.mark.parametrize("stored_before", [0, 1])
def test_batches_behind_a_refused_one_get_its_error(client, topic, monkeypatch, stored_before):
    def refuse_once(*_):
        monkeypatch.undo()
        raise ServiceError(Reason.NOT_ENOUGH_REPLICAS, "for a moment")

    requests = [topic.produce(numbered(sequence)) for sequence in range(4)]
    at_once(client, requests[:stored_before])
    monkeypatch.setattr(Replica, "check_append", refuse_once)
    for expected in (ErrorCode.not_enough_replicas, ErrorCode.none):
        assert {one.error_code for one in at_once(client, requests[stored_before:])} == {expected}
    assert values(client, topic, 4) == [0, 1, 2, 3]


@pytest.mark.parametrize("silent_days", [0, 2])
def test_no_batch_overtakes_one_that_is_refused_late(
    cluster, client, new_topic, monkeypatch, silent_days
):
    topic = new_topic(1, {"compression.type": "gzip"})  # so batches are checked on a thread
    requests = [topic.produce(numbered(sequence)) for sequence in range(4)]
    checked = kafka_intake.checked

    def refuse_once(*_):
        monkeypatch.undo()
        raise ServiceError(Reason.NOT_ENOUGH_REPLICAS, "for a moment")

    at_once(client, requests[:1])
    used_ms = cluster._nodes[1]._node._broker.replicas.find(topic.topic_id, 0).log._used_ms
    used_ms[77] = time.monotonic() * 1000 - silent_days * 86_400_000
    monkeypatch.setattr(Replica, "append", refuse_once)
    monkeypatch.setattr(kafka_intake, "checked", lambda *given: time.sleep(0.05) or checked(*given))
    for expected in (ErrorCode.not_enough_replicas, ErrorCode.none):
        assert {one.error_code for one in at_once(client, requests[1:])} == {expected}
    assert values(client, topic, 4) == [0, 1, 2, 3]


def test_a_full_broker_slows_producers_down_and_keeps_their_order(client, topic, monkeypatch):
    monkeypatch.setattr(ByteBudget, "has_capacity", lambda budget, _: not budget.used)
    found = at_once(client, [topic.produce(ONE)] * 10)
    assert [one.base_offset for one in found] == list(range(10))
