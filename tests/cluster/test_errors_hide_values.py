"""Neither the response to an invalid write, nor the node's log or metrics, repeat a value."""

import json
import time
from contextlib import closing
from datetime import timedelta
from http.client import HTTPConnection

import pytest
from kio.schema.produce.v9 import request as produce

from millstream.record import encode_records
from millstream.v1 import broker_service_pb2 as broker
from millstream_server.logs.ingestion.otlp.json_to_wire import delimited
from tests.cluster.loki_pushes import as_json, as_protobuf
from tests.cluster.plain_client import PlainClient, encode
from tests.cluster.scraping import scrape
from tests.cluster.syslog_node import syslog_node
from tests.fakes.kafka_batches import Sent, changed, kafka_batch
from tests.fakes.kafka_client import KafkaClient
from tests.waiting import LIMIT_S

# A card number is also valid where a request needs a number.
CARD = "4111111111111111"
SECRET = f"ann{CARD}@shop.example"
NOW_NS = time.time_ns()
JSON = "application/json"
PROTOBUF = "application/x-protobuf"
HEAD = "POST /v1/lines HTTP/1.1\r\nhost: localhost\r\n"
LOKI = "/loki/api/v1/push"
OTLP = "/v1/logs"
PUBLISH = "/millstream.v1.BrokerService/Publish"


def export(record):
    return {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}


def publish(record):
    return {"topic": "syslog", "records": [{}, record]}


# The path, the body, and a part of the response. A text is sent as JSON, and bytes as Protobuf.
INVALID_POSTS = [
    (LOKI, as_protobuf((f'{{app="a", user={SECRET}}}', [(NOW_NS, "a")])), "label 2 is malformed"),
    (LOKI, as_protobuf((f'user="{SECRET}"', [(NOW_NS, "a")])), "a brace is missing"),
    (LOKI, SECRET.encode(), "not a push"),
    (LOKI, as_json(({}, [(CARD, "a")])).decode(), "a time of 16 digits"),
    (LOKI, {"streams": [{"entries": [{"ts": SECRET, "line": "a"}]}]}, "RFC 3339"),
    (LOKI, {"streams": [{"values": [[SECRET, SECRET]]}]}, "an entry must be"),
    (LOKI, {"streams": [{"values": [[NOW_NS, "a", SECRET]]}]}, "must be objects"),
    (LOKI, f'{{"streams": [{{"values": [["1", "\\x{SECRET}"]]}}]}}', "not valid JSON"),
    (LOKI, SECRET, "at byte 0"),
    (OTLP, {SECRET: 1}, "a name of 32 characters"),
    (OTLP, export({SECRET: 1}), "a name of 32 characters"),
    (OTLP, export({"traceId": SECRET}), "traceId must be hexadecimal"),
    (OTLP, export({"severityNumber": SECRET}), "severityNumber must be"),
    (OTLP, export({"body": {"intValue": SECRET}}), "intValue must be"),
    (OTLP, export({"body": SECRET}), "must be an object"),
    (OTLP, SECRET.encode(), "not a message"),
    (OTLP, bytes(delimited(1, delimited(2, delimited(2, SECRET.encode())))), "cannot be decoded"),
    (f"/v1/lines?{SECRET}", "a", "a name of 32 characters"),
    ("/v1/lines", b"\x1f\x8b" + SECRET.encode(), "corrupt"),
    ("/v1/lines", SECRET.encode() + bytes(range(32)) * 9, "not text"),
    (PUBLISH, publish({"value": SECRET}), "value must be base64"),
    (PUBLISH, publish({"timestampMs": SECRET}), "records[1].timestampMs must be a valid int64"),
    (PUBLISH, publish({"headers": [{"name": [SECRET]}]}), "records[1].headers[0].name must be"),
    (PUBLISH, publish({"headers": {"name": SECRET}}), "records[1].headers must be an array"),
    (PUBLISH, publish({SECRET: 1}), "a name of 32 characters"),
    (PUBLISH, {"acks": SECRET}, "acks must be one of ACKS_UNSPECIFIED"),
]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with syslog_node(tmp_path_factory.mktemp("node")) as (running, admin):
        # This leaves no space for the pieces of a long message.
        admin.alter_configs({"syslog": {"max.message.bytes": "250"}})
        yield running


@pytest.fixture(autouse=True)
def node_reveals_nothing(node):
    yield
    assert CARD not in node.log_path.read_text() + scrape(node.admin_port)


@pytest.mark.parametrize(("path", "body", "expected"), INVALID_POSTS, ids=range(len(INVALID_POSTS)))
def test_an_invalid_body_is_described_without_its_values(node, path, body, expected):
    content_type = PROTOBUF if isinstance(body, bytes) else JSON
    if isinstance(body, dict):
        body = json.dumps(body)
    with closing(HTTPConnection(node.address, timeout=LIMIT_S)) as connection:
        connection.request("POST", path, body, {"content-type": content_type})
        text = connection.getresponse().read().decode(errors="replace")
    assert expected in text
    assert CARD not in text


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"mail to {SECRET}", "illegal request line"),
        (f"{HEAD}transfer-encoding: chunked\r\n\r\nmail to {SECRET}", "illegal chunk header"),
        (f"{HEAD}authorization Bearer {SECRET}", "illegal header line"),
    ],
    ids=range(3),
)
def test_text_that_is_mistaken_for_http_is_not_logged(node, text, expected):
    with closing(HTTPConnection(node.address, timeout=LIMIT_S)) as connection:
        connection.request("POST", "/v1/lines", "the stated length is too small")
        connection.getresponse().read()
        connection.sock.sendall(f"{text}\r\n\r\n".encode())
        node.wait_for_log(expected)


def test_a_rejected_syslog_message_is_not_logged(node):
    node.send("tcp", [f"<14>{SECRET} ".encode() * 100, f"<14>{SECRET} ".encode() * 10_000])
    node.wait_for_log('"kind": "too_large"')
    node.wait_for_log('"kind": "rejected"')


def test_rejected_records_of_producers_are_not_quoted(node):
    value = SECRET.encode()
    with closing(PlainClient(node, "records")) as client:
        truncated = encode_records([value, value])[:-3]
        for batch in (
            encode([value], payload=truncated),
            encode([value], payload=value, attributes=1),
        ):
            result = client.produce(batch)
            assert result.error
            assert CARD not in result.message
        request = broker.PublishRequest(topic="syslog", records=[{"key": value * 100}])
        refusal = client.refused(client.broker.Publish, request)
        assert refusal.reason == "RECORD_TOO_LARGE"
        assert CARD not in refusal.message


def test_rejected_records_of_kafka_producers_are_not_quoted(node):
    value = SECRET.encode()
    batch = kafka_batch([Sent(value, value, headers=((SECRET, value),))])
    too_large = kafka_batch([Sent(value * 100)])
    for data in (changed(batch, batch[61:-3]), changed(batch, attributes=1), too_large):
        partition = produce.PartitionProduceData(index=0, records=data)
        topic = produce.TopicProduceData(name="syslog", partition_data=(partition,))
        request = produce.ProduceRequest(acks=-1, timeout=timedelta(seconds=9), topic_data=(topic,))
        with KafkaClient(node.kafka_bootstrap) as client:
            [result] = client.call(request).responses[0].partition_responses
        assert result.error_code
        assert CARD not in repr(result)
