"""Every way to send lines to the topic "logs". A sender returns once its lines are stored."""

import logging
import socket
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from itertools import cycle
from pathlib import Path
from time import sleep, time_ns
from typing import NamedTuple

import grpc

from millstream import MillstreamError, Producer, search
from millstream.logging import MillstreamHandler
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.cluster import loki_pushes, test_otlp_http, uploads
from tests.cluster.restored import command
from tests.kafka.clients.aio import Aio
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.kafka_python import KafkaPython
from tests.waiting import LIMIT_S, wait_until

TOPIC = "logs"
RECORD_BYTES_MAX = 4000
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
_KAFKA_CLIENTS = (Confluent, Aio, KafkaPython)


class Target(NamedTuple):
    """The addresses of a cluster, and a secret for the senders' keys, headers and labels."""

    servers: str
    kafka_servers: str
    syslog_ports: list[int]
    folder: Path
    secret: str


def _produce(codec, target, lines):
    secret = target.secret.encode()
    with Producer(bootstrap_servers=target.servers, compression_type=codec) as producer:
        receipts = [producer.send(TOPIC, line, secret, [("user", secret)]) for line in lines]
    for receipt in receipts:
        receipt.result(LIMIT_S)


def _produce_in_transactions(target, lines):
    with Producer(bootstrap_servers=target.servers, transactional_id="sdk") as producer:
        producer.init_transactions()
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            for line in lines:
                producer.send(TOPIC, line)
            producer.flush()
            end()


def _produce_by_kafka(kind, codec, target, lines):
    secret = target.secret.encode()
    records = [Record(secret, line.encode(), (("user", secret),)) for line in lines]
    settings = {"enable.idempotence": True}
    if codec != "none":
        settings["compression.type"] = codec
    kind(target.kafka_servers, target.folder).produce(TOPIC, records, settings)


def _produce_in_kafka_transactions(target, lines):
    """The clients take turns, because they have the same transactional id."""
    size = -(-len(lines) // len(_KAFKA_CLIENTS))
    for number, kind in enumerate(_KAFKA_CLIENTS):
        values = [line.encode() for line in lines[number * size :][:size]]
        for commit in (False, True):
            kind(target.kafka_servers, target.folder).transaction(TOPIC, values, commit)


def _log(target, lines):
    """Without a limit of its own, the handler would send a rejected line again, out of order."""
    handler = MillstreamHandler(
        TOPIC,
        bootstrap_servers=target.servers,
        flush_timeout=LIMIT_S,
        max_request_size=RECORD_BYTES_MAX,
    )
    for line in lines:
        handler.handle(logging.makeLogRecord({"msg": line, "levelno": 20, "levelname": "INFO"}))
    handler.close()


def _ship(target, lines):
    path = target.folder / f"{time_ns()}.log"
    path.write_text("".join(f"{line}\n" for line in lines))
    command(target.servers, "ship", str(path), "-t", TOPIC, "--state-dir", f"{path}.state")


def _retried(push, target, lines):
    """Try one broker after another, as a shipper behind a load balancer would."""
    addresses = cycle(target.servers.split(","))

    def is_stored():
        with suppress(OSError, HTTPException, grpc.RpcError):
            return push(next(addresses), target, lines)
        return False

    wait_until(is_stored, push.__name__, pause_s=0.1)


def _publish(address, target, lines):
    records = [pb.PublishRecord(key_text=target.secret, value_text=line) for line in lines]
    with grpc.insecure_channel(address) as channel:
        request = pb.PublishRequest(topic=TOPIC, records=records)
        return BrokerServiceStub(channel).Publish(request, timeout=LIMIT_S).records


def _upload(address, target, lines):
    return uploads.post(address, f"topic={TOPIC}", "\n".join(lines))[0] == 200


def _push_to_loki(encode, headers, address, target, lines):
    entries = [(time_ns(), line, {"user": target.secret}) for line in lines]
    body = encode(({"owner": target.secret}, entries))
    return loki_pushes.push(address, body, headers)[0] == 204


def _push_loki_json(address, target, lines):
    return _push_to_loki(loki_pushes.as_json, None, address, target, lines)


def _push_loki_protobuf(address, target, lines):
    return _push_to_loki(loki_pushes.as_protobuf, loki_pushes.PROTOBUF, address, target, lines)


def _export(kind, address, target, lines):
    body = test_otlp_http.export(kind, target.secret, *lines)
    return test_otlp_http.post(address, kind, body)[0].status == 200


def _export_json(address, target, lines):
    return _export(test_otlp_http.JSON, address, target, lines)


def _export_protobuf(address, target, lines):
    return _export(test_otlp_http.PROTOBUF, address, target, lines)


def _send_syslog(address, target, lines):
    """Syslog has no acknowledgement, so a search must find a last message."""
    port = target.syslog_ports[target.servers.split(",").index(address)]
    last = f"last{time_ns()}"
    with socket.create_connection(("127.0.0.1", port), LIMIT_S) as connection:
        connection.sendall("".join(f"<14>{line}\n" for line in (*lines, last)).encode())
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)
    return any(_is_found(target, last) for _ in range(20))


def _is_found(target, word):
    with suppress(MillstreamError):
        if list(search(TOPIC, word, bootstrap_servers=target.servers)):
            return True
    sleep(0.2)
    return False


#: The senders that limit their records themselves, and have idempotence.
PRODUCERS = {
    **{f"sdk-{codec}": partial(_produce, codec) for codec in CODECS},
    "sdk-transactions": _produce_in_transactions,
    **{
        f"{kind.name}-{codec}": partial(_produce_by_kafka, kind, codec)
        for kind in _KAFKA_CLIENTS
        for codec in CODECS
    },
    "kafka-transactions": _produce_in_kafka_transactions,
}
#: The senders that have idempotence, and split or shorten a long line.
SHIPPERS = {"handler": _log, "ship": _ship}
#: The protocols in which a retry may store lines twice.
PUSHERS = {
    push.__name__.lstrip("_"): partial(_retried, push)
    for push in (
        _upload,
        _push_loki_json,
        _push_loki_protobuf,
        _export_json,
        _export_protobuf,
        _send_syslog,
    )
}
PUBLISHERS = {"publish": partial(_retried, _publish)}
#: The senders whose long lines are stored. OTLP and syslog reject them.
CUTTERS = {*SHIPPERS, "upload", "push_loki_json", "push_loki_protobuf"}
