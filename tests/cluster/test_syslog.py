"""The syslog ports of real nodes."""

import logging.handlers
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime

import pytest

from millstream import Admin, NewTopic
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from tests.cluster.syslog_node import numbered, stored, syslog_node
from tests.programs import installed
from tests.waiting import wait_until

TRANSPORTS = ("udp", "tcp", "tls")
CONNECTIONS_MAX = 8


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    limits = {"syslog_buffer_bytes": 256 * 1024, "syslog_max_connections": CONNECTIONS_MAX}
    with syslog_node(tmp_path_factory.mktemp("syslog"), **limits) as (node, _):
        yield node


@contextmanager
def frozen(node):
    os.kill(node.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node.pid, signal.SIGCONT)


def values_of(node, word, count):
    return [hit.value for hit in stored(node.address, word, count)]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_message_is_stored_as_utf8_with_the_fraction_of_its_time(node, transport):
    second = int(time.time()) - 600
    stated = f"{datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%S}.900000Z"
    message = f"<11>1 {stated} web-1 backup-{transport} 7 - - café full"
    node.send(transport, [message.encode("cp1252")])
    [hit] = stored(node.address, f"level=error host=web-1 service=backup-{transport}", 1)
    assert (hit.value.decode(), hit.timestamp_ms) == (message, 1000 * second + 900)
    assert not hit.headers


@pytest.mark.parametrize("options", ["--udp", "--tcp --rfc3164", "--tcp --octet-count"])
def test_logger_needs_only_the_address(node, options):
    tag = "logger" + options.replace(" ", "")
    command = [installed("logger", "bsdutils"), "-n", "127.0.0.1", "-P", str(node.port)]
    subprocess.run([*command, *options.split(), "-t", tag, "-p", "user.err", "full"], check=True)
    assert len(stored(node.address, f"service={tag} level=error message=full", 1)) == 1


@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
def test_the_lines_of_pythons_handler_stay_together_and_have_the_senders_address(node, kind):
    text = f"{kind.name} failed\n  second line"
    with closing(
        logging.handlers.SysLogHandler(("127.0.0.1", node.port), socktype=kind)
    ) as handler:
        handler.emit(logging.makeLogRecord({"msg": text, "levelname": "ERROR"}))
        found = values_of(node, f"{kind.name} level=error host=127.0.0.1", 1)
    assert found == [f"<11>{text}".encode()]


def trace_from(service):
    """Return the messages of an unfinished traceback, and their record."""
    header = f"<27>{service}[7]: ".encode()
    lines = [b"ERROR failed", b"Traceback (most recent call last):", b'  File "a.py", line 3']
    return [header + line for line in lines], header + b"\n".join(lines)


@pytest.mark.parametrize("transport", ["udp", "tcp"])
def test_a_trace_is_stored_as_one_record_when_its_sender_pauses_or_disconnects(node, transport):
    messages, record = trace_from(f"trace-{transport}")
    with node.connect(transport) as endpoint:
        with frozen(node):
            for message in messages:
                endpoint.sendall(message + b"\n")
        assert values_of(node, f"service=trace-{transport}", 1) == [record]
    with frozen(node):
        node.send(transport, messages)
    assert values_of(node, f"service=trace-{transport}", 2) == [record] * 2


def test_a_stopping_node_stores_the_unfinished_traces(tmp_path):
    messages, record = trace_from("cart")
    with syslog_node(tmp_path) as (node, _), node.connect("tcp") as tcp, node.connect("udp") as udp:
        with frozen(node):
            for message in messages:
                tcp.sendall(message + b"\n")
                udp.sendall(message)
        node.stop()
        node.start()
        assert values_of(node, "service=cart", 2) == [record] * 2


def test_the_facility_is_found_although_no_message_spells_it(node):
    node.send("tcp", [b"<22>postfix: queued", b"<38>sshd: mail accepted"] * 50)
    for query in ("facility=mail", "facility=mai*", "facility~^mail", "facility===mail"):
        assert values_of(node, query, 50) == [b"<22>postfix: queued"] * 50


def test_every_format_of_dockers_driver_yields_the_service_and_the_level(node):
    counted = b"<27>1 2026-01-02T03:04:05.678901Z vm shop 81 shop - failed\n"
    with node.connect("tls") as endpoint:
        endpoint.sendall(b"<27>Jan  2 03:04:05 shop[81]: failed\n")
        endpoint.sendall(b"<27>Jan  2 03:04:05 vm shop[81]: failed\n")
        endpoint.sendall(b"%d %s" % (len(counted), counted))
    assert len(stored(node.address, "service=shop level=error message=failed", 3)) == 3


@pytest.mark.full
@pytest.mark.parametrize("transport", ["tcp", "tls"])
def test_a_fast_sender_that_closes_at_once_loses_nothing(node, transport):
    messages = numbered(f"fast{transport}", 3_000, padding=500)
    node.send(transport, messages)
    assert values_of(node, f"fast{transport}", len(messages)) == messages


def test_json_above_the_limit_of_the_topic_keeps_its_fields_and_its_text(node):
    padding = "x y " * 2_000
    message = f'<14>1 - web-1 shop - - - {{"body": "{padding}removed {padding}", "order": 4711}}'
    with Admin(bootstrap_servers=node.address) as admin:
        admin.alter_configs({"syslog": {"max.message.bytes": "2000"}})
        try:
            node.send("tcp", [message.encode()])
            assert len(values_of(node, "order=4711 split_line=*", 1)) == 1
            assert len(values_of(node, "removed split_line=*", 1)) == 1
        finally:
            admin.alter_configs({"syslog": {"max.message.bytes": str(2**20)}})


def test_an_oversized_message_is_reported_and_the_next_is_stored(node):
    node.send("tcp", [b"<14>oversized" + b"." * 200_000, b"<14>not oversized"])
    assert values_of(node, "oversized", 1) == [b"<14>not oversized"]
    assert node.dropped("too_large") == 1
    node.wait_for_log("a message exceeds")


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports a socket's drops")
def test_every_datagram_of_a_flood_is_stored_or_counted(node):
    before = node.metric("dropped_messages_total")
    with frozen(node):
        node.send("udp", numbered("flood", 2_000, padding=8_000))

    def is_complete():
        dropped = node.metric("dropped_messages_total") - before
        return len(values_of(node, "flood", 1)) + dropped == 2_000

    wait_until(is_complete, pause_s=0.2)
    assert node.dropped("kernel")
    node.wait_for_log("net.core.rmem_max")
    wait_until(lambda: node.metric("buffered_bytes") == 0)


def test_a_connection_above_the_limit_is_rejected(node):
    wait_until(lambda: node.metric("connections") == 0)
    with ExitStack() as stack:
        for _ in range(CONNECTIONS_MAX):
            stack.enter_context(node.connect("tcp"))
        wait_until(lambda: node.metric("connections") == CONNECTIONS_MAX)
        stack.enter_context(node.connect("tcp"))
        node.wait_for_log("syslog.max.connections")
    wait_until(lambda: node.metric("connections") == 0)


def test_a_sender_that_uses_the_wrong_port_is_reported(node):
    with socket.create_connection(("127.0.0.1", node.tls_port)) as endpoint:
        endpoint.sendall(b"<14>plaintext\n")
        node.wait_for_log("syslog: TLS: ")
    node.send("tcp", [b"POST / HTTP/1.1"])
    node.wait_for_log("not HTTP")


def test_a_sender_that_ends_its_tls_session_gets_a_response(node):
    with node.connect("tls") as endpoint:
        endpoint.sendall(b"<14>farewell")
        endpoint.unwrap()
    assert values_of(node, "farewell", 1) == [b"<14>farewell"]


def test_a_renewed_certificate_is_used(node):
    def serial_number():
        with node.connect("tls") as endpoint:
            return endpoint.getpeercert()["serialNumber"]

    before = serial_number()
    node.issue_certificate()
    wait_until(lambda: serial_number() != before, pause_s=0.2)


@pytest.mark.full
def test_tcp_and_udp_messages_survive_the_failure_of_their_leader(tmp_path):
    with ExitStack() as stack:
        reserved = stack.enter_context(ReservedPorts())
        ports = {node_id: reserved.take() for node_id in (2, 3, 4)}
        own = {node_id: {"syslog.listener": f"127.0.0.1:{port}"} for node_id, port in ports.items()}
        cluster = stack.enter_context(
            LocalCluster.create(tmp_path, metadata=1, coordinators=1, node_configs=own)
        )
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("syslog", 1, 3)])
            admin.wait_for_topics(["syslog"])
            leader = admin.describe_topics(["syslog"])[0].partitions[0].leader_id
        follower = cluster.node_by_id(min(ports.keys() - {leader}))
        cluster.kill(cluster.node_by_id(leader).name)
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as endpoint:
                endpoint.connect(("127.0.0.1", ports[follower.node_id]))
                for message in numbered(kind.name, 50):
                    endpoint.sendall(message + b"\n")
        for word in ("SOCK_STREAM", "SOCK_DGRAM"):
            values_of(follower, f'"{word} 49"', 1)
            assert list(dict.fromkeys(values_of(follower, word, 50))) == numbered(word, 50)
        cluster.kill_all()
