"""Connections to the gRPC port that have not logged in hold little memory, and ordinary clients do
not notice their limits."""

import asyncio
import gc
import json
import os
import subprocess
import tracemalloc
from base64 import b64encode
from contextlib import AsyncExitStack, closing, suppress
from http.client import HTTPConnection

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from millstream.transport import Channel
from millstream.transport.frames import DATA, END_STREAM, HEADERS, PING, RST_STREAM, frame
from millstream.transport.header_fields import FieldDecoder
from millstream.transport.messages import prefix
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import broker_service_pb2_grpc
from millstream_server.runtime.transport import pending_logins, server_connection, version_detector
from millstream_server.security.authentication.authenticator import Authenticator
from tests.fakes.held_timers import HELD_S
from tests.fakes.raw_http2 import RawClient
from tests.fakes.traced_memory import start_tracing, stop_tracing
from tests.programs import installed
from tests.security.secured import TIMEOUT_S, acl, secured_cluster
from tests.security.unauthenticated_traffic import GRPC, PUBLISH, grpc_traffic, headers

KIB_MAX = 256
TRAFFIC = grpc_traffic()
SMALL = broker.PublishRequest(topic="logs", records=[broker.PublishRecord(value=b"line")])
LARGE = broker.PublishRequest(
    topic="logs", records=[broker.PublishRecord(value=bytes(500_000))] * 6
)
CHANNELS = {"grpcio": grpc.aio.insecure_channel, "own": Channel}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"cors.allowed.origins": "https://app.example", "console.enable": True}
    with secured_cluster(tmp_path_factory.mktemp("unauthenticated"), config=config) as running:
        running.create_topic("logs")
        running.add_acls(acl("app", "WRITE", "topic:logs"))
        yield running


@pytest.fixture
def port(secured):
    return int(secured.addresses[0].rpartition(":")[2])


@pytest.fixture(params=["valid", "wrong", "missing"])
def login(request, secured):
    """The headers of a client, and whether they are valid. The node must hash a new password."""
    if request.param == "missing":
        return {}, False
    if request.param == "wrong":
        return {"authorization": "Bearer wrong"}, False
    password = os.urandom(8).hex()
    secured.set_password("app", password)
    return {"authorization": "Basic " + b64encode(f"app:{password}".encode()).decode()}, True


@pytest.fixture
def no_time_limits(monkeypatch):
    """Tracing slows the node down, so a slow machine would reach the time limits of a login."""
    monkeypatch.setattr(version_detector, "_FIRST_BYTES_S", HELD_S)
    monkeypatch.setattr(server_connection, "_GREETING_S", HELD_S)
    monkeypatch.setattr(pending_logins, "_LIFETIME_S", HELD_S)


@pytest.mark.usefixtures("no_time_limits")
@pytest.mark.parametrize("case", TRAFFIC)
async def test_a_connection_without_a_login_holds_little_memory(port, monkeypatch, case):
    """CVE-2022-34917 (a huge size), CVE-2026-27571 (a compression bomb), CVE-2023-44487 (rapid
    reset) and CVE-2024-27316 (CONTINUATION). Measures Python's allocations in the node."""
    count, data, logins, log_in = 2, TRAFFIC[case], [], Authenticator.log_in

    async def log_in_slowly(self, caller, authorization, **options):
        if authorization is None:
            return await log_in(self, caller, None, **options)
        logins.append(caller)
        return await asyncio.sleep(HELD_S)

    async def settled_bytes():
        """Wait until the node's memory stops changing. It serves the pings of a probe meanwhile."""
        sizes = []
        while len(sizes) < 3 or max(sizes[-3:]) - min(sizes[-3:]) > 4096:
            for _ in range(20):
                probe.writer.write(frame(PING, 0, 0, bytes(8)))
                await probe.next_frame(PING)
            sizes.append(tracemalloc.get_traced_memory()[0])
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    if "files" in case:  # the first request loads the files, which all connections share
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("HEAD", "/console/vendor.js")
            assert connection.getresponse().status == 200
    monkeypatch.setattr(Authenticator, "log_in", log_in_slowly)
    async with AsyncExitStack() as stack:
        start_tracing()
        stack.callback(stop_tracing)
        probe = await stack.enter_async_context(RawClient(port))
        probe.greet()
        clients = [await stack.enter_async_context(RawClient(port)) for _ in range(count)]
        tracemalloc.clear_traces()
        for client in clients:
            client.writer.transport.pause_reading()
            with client.writer.get_extra_info("socket").dup() as endpoint, suppress(TimeoutError):
                endpoint.settimeout(0.3 if "login" in case else TIMEOUT_S)
                await asyncio.to_thread(endpoint.sendall, data)
        while "login" in case and len(logins) < count:
            await settled_bytes()
        each = await settled_bytes() // count
    assert 4096 < each < KIB_MAX * 1024


@pytest.mark.parametrize("kind", CHANNELS)
async def test_a_grpc_client_may_begin_with_a_large_message_and_many_calls(secured, kind, login):
    fields, is_valid = login
    async with CHANNELS[kind](secured.addresses[0]) as channel:
        publish = broker_service_pb2_grpc.BrokerServiceStub(channel).Publish
        calls = [
            publish(request, metadata=tuple(fields.items()), timeout=TIMEOUT_S)
            for request in [LARGE, *[SMALL] * 100, LARGE]
        ]
        codes = {await call.code() for call in calls}
    assert codes == {grpc.StatusCode.OK if is_valid else grpc.StatusCode.UNAUTHENTICATED}


@pytest.mark.parametrize("content_type", [GRPC, b"application/proto"])
async def test_each_call_that_is_sent_before_the_settings_gets_its_status(
    port, login, content_type
):
    fields, is_valid = login
    more = [(name.encode(), value.encode()) for name, value in fields.items()]
    ids, body = range(1, 201, 2), SMALL.SerializeToString()
    body = prefix(len(body)) + body if content_type == GRPC else body
    name = b"grpc-status" if content_type == GRPC else b":status"
    statuses, decoder = {}, FieldDecoder()
    async with RawClient(port) as client:
        client.greet()
        client.writer.writelines(headers(one, PUBLISH, content_type, more) for one in ids)
        client.writer.writelines(frame(DATA, END_STREAM, one, body) for one in ids)
        while len(statuses) < len(ids):
            kind, _, stream_id, payload = await client.next_frame()
            if kind == HEADERS and (status := dict(decoder.decode(payload)).get(name)):
                statuses[stream_id] = status
            assert kind != RST_STREAM or (stream_id in statuses and payload == bytes(4))
    expected = (b"0", b"200") if is_valid else (b"16", b"401")
    assert set(statuses.values()) == {expected[content_type != GRPC]}


async def test_a_stream_of_requests_without_credentials_gets_its_status(secured):
    async with grpc.aio.insecure_channel(secured.addresses[0]) as channel:
        call = broker_service_pb2_grpc.BrokerServiceStub(channel).Produce(timeout=TIMEOUT_S)
        await call.write(broker.ProduceRequest())
        assert await call.code() is grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.parametrize("kind", CHANNELS)
async def test_health_needs_no_credentials_but_a_small_request(secured, kind):
    async with CHANNELS[kind](secured.addresses[0]) as channel:
        health, request = health_pb2_grpc.HealthStub(channel), health_pb2.HealthCheckRequest()
        watch = health.Watch(request)
        checks = [health.Check(request, compression=grpc.Compression.Gzip) for _ in range(50)]
        responses = [await watch.read(), *[await check for check in checks]]
        assert {one.status for one in responses} == {health_pb2.HealthCheckResponse.SERVING}
        large = health.Check(health_pb2.HealthCheckRequest(service="x" * 2000))
        assert await large.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        watch.cancel()


def test_an_http1_client_may_begin_with_a_large_body_and_log_in_later(secured, login):
    fields, is_valid = login
    with closing(HTTPConnection(secured.addresses[0], timeout=TIMEOUT_S)) as connection:

        def send(method, path, body, fields):
            connection.request(method, path, body, {"content-type": "application/proto", **fields})
            response = connection.getresponse()
            response.read()
            assert not response.will_close
            return response.status

        path, body = PUBLISH.decode(), LARGE.SerializeToString()
        assert send("OPTIONS", path, None, {"origin": "https://app.example"}) == 204
        assert send("POST", "/grpc.health.v1.Health/Check", b"", {}) == 200
        assert send("POST", path, body, fields) == (200 if is_valid else 401)
        assert send("POST", path, body, {"authorization": f"Bearer {secured.admin_token}"}) == 200
        assert send("POST", path, body, {}) == 401


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_curl_may_begin_with_a_large_export(secured, login, version):
    """Over HTTP/1.1, curl waits for 100 Continue before it sends a large body."""
    fields, is_valid = login
    secured.add_acls(acl("app", "ALL", "topic:*"))
    records = [{"body": {"stringValue": "x" * 100_000}}] * 20
    export = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
    command = [installed("curl", "curl"), version, "-sS", "--noproxy", "*", "-w", "%{http_code}"]
    for name, value in {"content-type": "application/json", **fields}.items():
        command += ["-H", f"{name}: {value}"]
    command += ["--data-binary", "@-", f"http://{secured.addresses[0]}/v1/logs"]
    done = subprocess.run(command, input=export, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert (done.stderr, done.stdout[-3:]) == ("", "200" if is_valid else "401")
