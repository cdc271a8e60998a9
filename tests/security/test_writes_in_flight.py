"""A producer that loses its login still receives the results of the writes that have begun.
Otherwise, it would send a stored batch again."""

import asyncio
import queue
from functools import partial

import pytest

from millstream import Producer
from millstream.v1 import security_service_pb2 as pb
from millstream_server.broker.produce.appender import Appender
from millstream_server.kafka.admin.discovery import Discovery
from millstream_server.kafka.port import connection
from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, end_offset, produce, request
from tests.security.secured import TIMEOUT_S, secured_cluster


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("in-flight")) as running:
        yield running


@pytest.fixture
def held_writes(monkeypatch):
    """Holds the next append back. The queue receives the function that lets it continue."""
    held, submit = queue.SimpleQueue(), Appender.submit

    def hold(appender, append):
        monkeypatch.setattr(Appender, "submit", submit)
        held.put(partial(asyncio.get_running_loop().call_soon_threadsafe, submit, appender, append))

    monkeypatch.setattr(Appender, "submit", hold)
    monkeypatch.setattr(connection, "GRACE_S", 0.001)
    return held


def revoke(secured, token):
    """Revoke a token, and wait until the broker has applied this to its open connections."""
    with logged_in(secured.cluster.kafka_bootstrap, token) as idle:
        secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=token))
        with pytest.raises(ConnectionError):
            idle.receive_frame()


def test_a_kafka_producer_gets_its_response_but_cannot_write_again(secured, held_writes):
    secured.create_topic("kafka")
    token = secured.token("app", ("WRITE", "topic:kafka"))
    with logged_in(secured.cluster.kafka_bootstrap, token) as client:
        client.send(produce(-1, "kafka"))
        release = held_writes.get(timeout=TIMEOUT_S)
        revoke(secured, token)
        client.send(produce(-1, "kafka"))
        release()
        assert codes(client.receive()) == {0}
        with pytest.raises(ConnectionError):
            client.receive()
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as admin:
        assert end_offset(admin, "kafka") == 1


def test_another_slow_request_does_not_keep_a_kafka_connection_open(secured, monkeypatch):
    monkeypatch.setattr(connection, "GRACE_S", 0.001)
    monkeypatch.setattr(Discovery, "_find", lambda *_, **__: asyncio.Event().wait())
    token = secured.token("app", ("DESCRIBE", "topic:slow"))
    with logged_in(secured.cluster.kafka_bootstrap, token) as client:
        client.send(request("metadata", 9, {"topics": [{"name": "slow"}]}))
        revoke(secured, token)
        with pytest.raises(ConnectionError):
            client.receive()


def test_an_sdk_producer_without_idempotence_stores_each_record_once(
    secured, held_writes, tmp_path
):
    secured.create_topic("grpc")
    token, path = secured.token("app", ("WRITE", "topic:grpc")), tmp_path / "token"
    path.write_text(token)
    servers = secured.cluster.bootstrap_servers
    with Producer(
        bootstrap_servers=servers, token_file=str(path), enable_idempotence=False
    ) as producer:
        producer.send("grpc", b"held")
        release = held_writes.get(timeout=TIMEOUT_S)
        path.write_text(secured.token("app"))
        revoke(secured, token)
        producer.send("grpc", b"later")
        release()
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as admin:
        assert end_offset(admin, "grpc") == 2
