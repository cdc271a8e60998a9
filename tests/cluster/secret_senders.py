"""Every way to send lines to the topic "logs". A sender returns once its lines are stored."""

import logging
import socket
import ssl
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from itertools import cycle
from pathlib import Path
from time import sleep, time_ns
from typing import NamedTuple

import grpc
from aiokafka.errors import KafkaConnectionError

from millstream import MillstreamError, Producer, search
from millstream.logging import MillstreamHandler
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from millstream_server.logs.ingestion.otlp.signals import LOGS
from tests.cluster import loki_pushes, test_otlp_http, uploads
from tests.cluster.restored import command
from tests.kafka.clients.aio import Aio
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.clients.kcat import Kcat
from tests.sdks.driver import DriverPool, encoded, record
from tests.waiting import LIMIT_S, wait_until

TOPIC = "logs"
RECORD_BYTES_MAX = 4000
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
_KAFKA_CLIENTS = (Confluent, Aio, KafkaPython)


class SyslogPorts(NamedTuple):
    """The ports of one broker. ``plain`` serves UDP and TCP."""

    plain: int
    tls: int


class Target(NamedTuple):
    """The addresses of a cluster, and a secret for the senders' keys, headers and labels."""

    servers: str
    kafka_servers: str
    syslog_ports: list[SyslogPorts]
    syslog_ca: Path
    drivers: DriverPool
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


def _produce_by_driver(language, settings, target, lines):
    secret = target.secret.encode()
    headers = [["user", encoded(secret)]]
    with target.drivers.lend(language, target.servers) as driver:
        records = [record(TOPIC, line.encode(), secret, headers=headers) for line in lines]
        driver.producer(**settings).deliver(records)


def _produce_by_kafka(kind, codec, target, lines):
    secret = target.secret.encode()
    records = [Record(secret, line.encode(), (("user", secret),)) for line in lines]
    settings = {"enable.idempotence": True}
    if kind is JavaTools:  # The console producer would fail after three retries.
        settings["retries"] = 1_000_000
    if codec != "none":
        settings["compression.type"] = codec
    kind(target.kafka_servers, target.folder).produce(TOPIC, records, settings)


def _produce_in_kafka_transactions(target, lines):
    """The clients take turns, because they have the same transactional id."""
    size = -(-len(lines) // len(_KAFKA_CLIENTS))
    for number, kind in enumerate(_KAFKA_CLIENTS):
        values = [line.encode() for line in lines[number * size :][:size]]
        for commit in (False, True):
            _run_kafka_transaction(kind(target.kafka_servers, target.folder), values, commit)


def _run_kafka_transaction(client, values, commit):
    try:
        client.transaction(TOPIC, values, commit)
    except Aio.error as error:
        # aiokafka does not retry if a broker is killed while it handles FindCoordinator.
        if not isinstance(error.__cause__, KafkaConnectionError):
            raise
        client.transaction(TOPIC, values, commit)


def _produce_in_kcat_transaction(target, lines):
    values = [line.encode() for line in lines]
    Kcat(target.kafka_servers, target.folder).transaction(TOPIC, values)


def _produce_in_java_transaction(target, lines):
    """The tool picks its values at random, so the transaction has only the first secret."""
    first = next(index for index, line in enumerate(lines) if target.secret in line)
    JavaTools(target.kafka_servers, target.folder).transaction(TOPIC, [lines[first].encode()])
    _produce_by_kafka(JavaTools, "none", target, lines[first + 1 :])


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

    wait_until(is_stored, repr(push), pause_s=0.1)


def _publish(address, target, lines):
    records = [pb.PublishRecord(key_text=target.secret, value_text=line) for line in lines]
    with grpc.insecure_channel(address) as channel:
        request = pb.PublishRequest(topic=TOPIC, records=records)
        return BrokerServiceStub(channel).Publish(request, timeout=LIMIT_S).records


def _upload(address, target, lines):
    return uploads.post(address, f"topic={TOPIC}", "\n".join(lines))[0] == 200


def _push_to_loki(encode, headers, address, target, lines, path="/loki/api/v1/push"):
    entries = [(time_ns(), line, {"user": target.secret}) for line in lines]
    body = encode(({"owner": target.secret}, entries))
    return loki_pushes.push(address, body, headers, path)[0] == 204


def _export_to_loki(address, target, lines):
    records = [{"body": line, "attributes": {"user": target.secret}} for line in lines]
    body = loki_pushes.as_otlp({"service.name": target.secret}, *records)
    return loki_pushes.push(address, body, path="/otlp/v1/logs")[0] == 200


def _export(kind, address, target, lines):
    body = test_otlp_http.export(kind, target.secret, *lines)
    return test_otlp_http.post(address, kind, body)[0].status == 200


def _export_grpc(address, target, lines):
    body = test_otlp_http.export(test_otlp_http.PROTOBUF, target.secret, *lines)
    with grpc.insecure_channel(address) as channel:
        channel.unary_unary(LOGS.grpc_path)(body, timeout=LIMIT_S)
    return True


def _send_syslog(send, address, target, lines):
    """Syslog has no acknowledgement, so a search must find a last message."""
    ports = target.syslog_ports[target.servers.split(",").index(address)]
    last = f"last{time_ns()}"
    send(ports, target, [f"<14>{line}\n".encode() for line in (*lines, last)])
    return any(_is_found(target, last) for _ in range(20))


def _over_udp(ports, _, messages):
    with socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.connect(("127.0.0.1", ports.plain))
        for message in messages:
            endpoint.send(message)


def _over_tcp(ports, _, messages):
    with socket.create_connection(("127.0.0.1", ports.plain), LIMIT_S) as connection:
        connection.sendall(b"".join(messages))
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)


def _over_tls(ports, target, messages):
    context = ssl.create_default_context(cafile=target.syslog_ca)
    with (
        socket.create_connection(("127.0.0.1", ports.tls), LIMIT_S) as connection,
        context.wrap_socket(connection, server_hostname="localhost") as session,
    ):
        session.sendall(b"".join(messages))
        session.unwrap()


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
#: The producers that are other programs. Only the Go SDK compresses records itself.
PROGRAMS = {
    **{
        f"go-{codec}": partial(_produce_by_driver, "go", {"compression_type": codec})
        for codec in CODECS
    },
    "typescript": partial(_produce_by_driver, "typescript", {}),
    "java": partial(_produce_by_driver, "java", {}),
    **{f"kcat-{codec}": partial(_produce_by_kafka, Kcat, codec) for codec in CODECS},
    "kcat-transaction": _produce_in_kcat_transaction,
    **{f"java-kafka-{codec}": partial(_produce_by_kafka, JavaTools, codec) for codec in CODECS},
    "java-kafka-transaction": _produce_in_java_transaction,
}
#: The senders that have idempotence, and split a long line.
SHIPPERS = {"handler": _log, "ship": _ship}
_PUSHES = {
    "upload": _upload,
    "loki-json": partial(_push_to_loki, loki_pushes.as_json, None),
    "loki-protobuf": partial(_push_to_loki, loki_pushes.as_protobuf, loki_pushes.PROTOBUF),
    "loki-legacy": partial(
        _push_to_loki, loki_pushes.as_protobuf, loki_pushes.PROTOBUF, path="/api/prom/push"
    ),
    "loki-otlp": _export_to_loki,
    "otlp-json": partial(_export, test_otlp_http.JSON),
    "otlp-protobuf": partial(_export, test_otlp_http.PROTOBUF),
    "otlp-grpc": _export_grpc,
    "syslog-udp": partial(_send_syslog, _over_udp),
    "syslog-tcp": partial(_send_syslog, _over_tcp),
    "syslog-tls": partial(_send_syslog, _over_tls),
}
#: The protocols in which a retry may store lines twice.
PUSHERS = {name: partial(_retried, push) for name, push in _PUSHES.items()}
PUBLISHERS = {"publish": partial(_retried, _publish)}
#: The senders whose long lines are stored.
CUTTERS = {*SHIPPERS, *PUSHERS}
