"""JWTs on every protocol, with real clients and a provider on loopback."""

import asyncio
import json
import subprocess
import sys
import threading
import time
from contextlib import closing
from http.client import HTTPConnection

import aiokafka
import aiokafka.abc
import confluent_kafka
import grpc
import kafka
import pytest
from kafka.net.sasl.oauth import AbstractTokenProvider
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2, logs_service_pb2_grpc

from millstream import Admin, UnavailableError
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.cli.invocation.failures import sentence_of
from millstream_server.kafka.port.connection import Connection
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.security_warnings import security_warnings
from millstream_server.node.node import Node, NodeStartError
from millstream_server.runtime.system.production import SystemClock, SystemFiles
from millstream_server.security.authentication.jwt.verification import SKEW_MS
from tests.fakes.first_attempt import await_first_attempt
from tests.fakes.identity_provider import Provider, Signer
from tests.security.secured import TIMEOUT_S, Client, acl, error_from, secured_cluster
from tests.waiting import wait_until

SIGNER, RETIRED = Signer("current"), Signer("retired")
LOGS = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "line"}}]}]}]}


@pytest.fixture(scope="module")
def provider():
    with Provider(SIGNER, RETIRED) as one:
        yield one


@pytest.fixture(scope="module")
def secured(tmp_path_factory, provider):
    config = provider.settings | {"jwt.jwks.refresh.ms": "1000", "otlp.logs.topic": "logs"}
    with secured_cluster(tmp_path_factory.mktemp("jwt"), config=config) as one:
        one.create_topic("logs")
        one.add_acls(acl("app", "WRITE", "topic:logs"), acl("app", "READ", "topic:logs"))
        publish(one.admin)
        yield one


def publish(client):
    request = broker.PublishRequest(topic="logs", records=[broker.PublishRecord(value=b"line")])
    client.broker.Publish(request)


def subscribe(client):
    request = broker.SubscribeRequest(topic="logs", start=broker.Position(earliest=True))
    responses = client.broker.Subscribe(request)
    assert next(responses).records
    return responses


def short_lived():
    """Return a JWT that the node accepts for three more seconds."""
    return SIGNER.sign(exp=time.time() + 3 - SKEW_MS / 1000)


def post(secured, path, body, token):
    with closing(HTTPConnection(secured.addresses[0], timeout=TIMEOUT_S)) as connection:
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
        connection.request("POST", path, json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()


def test_acls_apply_to_the_user_of_a_jwt_on_grpc(secured):
    client = secured.client(SIGNER.sign())
    caller = client.security.DescribeCaller(pb.DescribeCallerRequest())
    assert (caller.principal, caller.method) == ("User:app", "jwt")
    publish(client)
    error = error_from(lambda: publish(secured.client(SIGNER.sign(sub="other"))))
    assert error.reason is Reason.PERMISSION_DENIED
    error = error_from(lambda: publish(secured.client(SIGNER.sign(aud="other"))))
    assert error.reason is Reason.UNAUTHENTICATED


def test_connect_accepts_a_jwt(secured):
    path = "/millstream.v1.SecurityService/DescribeCaller"
    assert json.loads(post(secured, path, {}, SIGNER.sign())[1])["principal"] == "User:app"
    assert post(secured, path, {}, SIGNER.sign(aud="other"))[0] == 401


def test_otlp_accepts_a_jwt_over_http_and_grpc(secured):
    assert post(secured, "/v1/logs", LOGS, SIGNER.sign())[0] == 200
    assert post(secured, "/v1/logs", LOGS, SIGNER.sign(aud="other"))[0] == 401
    request = logs_service_pb2.ExportLogsServiceRequest()
    request.resource_logs.add().scope_logs.add().log_records.add().body.string_value = "line"
    with grpc.insecure_channel(secured.addresses[0]) as channel:
        stub = logs_service_pb2_grpc.LogsServiceStub(Client(channel, SIGNER.sign()))
        assert not stub.Export(request).HasField("partial_success")


def test_a_subscription_ends_when_its_jwt_expires(tmp_path, provider):
    with secured_cluster(tmp_path, config=provider.settings) as secured:
        secured.add_acls(acl("app", "READ", "topic:logs"))
        publish(secured.admin)
        responses = subscribe(secured.client(SIGNER.sign(exp=time.time() + 3600)))
        secured.cluster.advance(3600 + SKEW_MS / 1000)
        error = error_from(lambda: list(responses))
    assert (error.reason, error.message) == (Reason.UNAUTHENTICATED, "the token has expired")


def test_rotation_ends_only_the_subscriptions_of_the_removed_key(secured, provider):
    kept, ended = (subscribe(secured.client(one.sign())) for one in (SIGNER, RETIRED))
    added = Signer("added")
    provider.publish(SIGNER, added)
    error = error_from(lambda: list(ended))
    assert error.reason is Reason.UNAUTHENTICATED
    assert error.message == "the JWT's key was removed from the JWKS"
    error = error_from(lambda: publish(secured.client(RETIRED.sign())))
    assert error.reason is Reason.UNAUTHENTICATED
    publish(secured.client(added.sign()))
    assert next(kept).records
    kept.cancel()


@pytest.fixture
def logins(monkeypatch):
    """The Kafka connection of each completed login. Clients do not report a re-authentication."""
    connections, complete = [], Connection.complete_login

    def record(connection, login):
        connections.append(connection)
        complete(connection, login)

    monkeypatch.setattr(Connection, "complete_login", record)
    return connections


def has_reauthenticated(logins):
    return len(set(logins)) < len(logins)


def confluent_producer(secured, sign, **more):
    settings = {
        "bootstrap.servers": secured.cluster.kafka_bootstrap,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "oauth_cb": lambda _: (sign(), time.time() + 2),
    }
    return confluent_kafka.Producer(settings | more)


def python_settings(secured, tokens):
    return {
        "bootstrap_servers": secured.cluster.kafka_bootstrap,
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "OAUTHBEARER",
        "sasl_oauth_token_provider": tokens,
    }


def test_confluent_kafka_reauthenticates_with_a_new_jwt(secured, logins):
    producer, errors = confluent_producer(secured, short_lived), []

    def produce():
        producer.produce("logs", b"line", on_delivery=lambda error, _: errors.append(error))
        return producer.flush(TIMEOUT_S) == 0

    wait_until(lambda: produce() and has_reauthenticated(logins))
    assert produce()
    assert set(errors) == {None}


def test_confluent_kafka_reports_why_a_jwt_is_rejected(secured):
    errors = []
    producer = confluent_producer(secured, lambda: SIGNER.sign(aud="x"), error_cb=errors.append)
    producer.produce("logs", b"line")
    wait_until(lambda: producer.poll(0.05) is not None and "jwt.audience" in str(errors))
    producer.purge()


def test_kafka_python_reauthenticates_with_a_new_jwt(secured, logins):
    class Tokens(AbstractTokenProvider):
        def token(self):
            return short_lived()

    with closing(kafka.KafkaProducer(**python_settings(secured, Tokens()))) as producer:
        wait_until(
            lambda: producer.send("logs", b"line").get(TIMEOUT_S) and has_reauthenticated(logins)
        )
        producer.send("logs", b"line").get(TIMEOUT_S)


async def test_aiokafka_reconnects_with_a_new_jwt(secured, logins):
    """aiokafka cannot re-authenticate, so the node closes its connections when the JWT expires."""

    class Tokens(aiokafka.abc.AbstractTokenProvider):
        async def token(self):
            return short_lived()

    settings = python_settings(secured, Tokens()) | {"enable_idempotence": True}
    async with aiokafka.AIOKafkaProducer(**settings) as producer, asyncio.timeout(60):
        await producer.send_and_wait("logs", b"line")
        before = len(logins)
        while len(logins) < before + 2:
            await asyncio.sleep(0.1)
            await producer.send_and_wait("logs", b"line")


def test_a_jwks_that_cannot_be_loaded_is_named_by_the_command_line(provider, monkeypatch):
    await_first_attempt(monkeypatch)
    config = provider.settings | {"authentication.mode": "optional"}
    with Provider() as broken:
        broken.respond = lambda stream: stream.write(b"HTTP/1.1 404 Not Found\r\n\r\n")
        with Cluster(config=config | {"jwt.jwks.url": broken.url}) as cluster:
            at = cluster.bootstrap_servers
            with pytest.raises(UnavailableError) as raised:
                Admin(bootstrap_servers=at, token=SIGNER.sign(), default_api_timeout_ms=2000)
    assert sentence_of(raised.value, at) == (
        f"the cluster at {at} is not ready: "
        "the node cannot load the JWT's key from the JWKS; try again later"
    )


async def start_and_stop(folder, settings):
    """Start a broker as far as it gets without a metadata quorum: its port is in use."""
    with Provider() as occupant:
        settings = settings | {
            "data.dir": str(folder),
            "cluster.id": "jwt",
            "process.roles": "broker",
            "listeners": f"127.0.0.1:{occupant.server_port}",
            "controller.quorum.voters": f"1@127.0.0.1:{occupant.server_port}",
        }
        node = Node(NodeConfig.model_validate(settings), clock=SystemClock(), files=SystemFiles())
        try:
            await node.start()
        finally:
            await node.stop()


def test_jwt_settings_without_authentication_cause_a_warning():
    problems = security_warnings(NodeConfig.model_validate({"jwt.jwks.file": "missing"}))
    assert "jwt.* has no effect, because authentication.mode is off" in list(problems)


async def test_a_missing_jwks_file_stops_the_start(tmp_path):
    settings = {
        "authentication.mode": "required",
        "jwt.jwks.file": str(tmp_path / "missing"),
        "jwt.issuer": "issuer",
        "jwt.audience": "audience",
    }
    with pytest.raises(NodeStartError, match=r"cannot use jwt\.jwks\.file"):
        await start_and_stop(tmp_path, settings)


def test_importing_a_node_does_not_import_joserfc():
    code = "import sys, millstream_server.node.run; assert 'joserfc' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_a_killed_node_stops_loading_the_jwks(tmp_path):
    before = set(threading.enumerate())
    with Provider(SIGNER) as provider, secured_cluster(tmp_path, config=provider.settings) as one:
        wait_until(lambda: provider.requests)
        [loader] = [
            thread for thread in set(threading.enumerate()) - before if "jwks" in thread.name
        ]
        one.cluster.kill(1)
        loader.join(TIMEOUT_S)
        assert not loader.is_alive()
