"""The credential settings, and the decisions of the authenticator."""

import asyncio
import random
import socket
import threading
from datetime import datetime

import grpc
import hpack
import pytest

from millstream import Admin, InvalidConfigError, Producer
from millstream._client.authenticator import Authenticator
from millstream._client.config import ClientConfig
from millstream._client.credentials import Credentials
from millstream._client.token_callback import SharedCallback
from millstream.logging import MillstreamHandler
from millstream.logging.delivery import Delivery
from millstream.logging.line import Line
from millstream.logging.problem_reporter import ProblemReporter
from millstream.transport.header_fields import encode_secret

SECRET = "mst_0123_hunter2"
LOCAL = "127.0.0.1:1"
REJECTED = grpc.StatusCode.UNAUTHENTICATED
# Without a time zone, these have no timestamp.
EARLIEST, LATEST = datetime.min, datetime.max  # noqa: DTZ901


class Clock:
    now_ms = 0

    def monotonic_ms(self):
        return self.now_ms

    def wall_s(self):
        return 0.0


class Call:
    """Records what the authenticator does with a call. Nothing is sent."""

    header = failure = None

    def __init__(self):
        self.settled = asyncio.Event()

    def authorize(self, header, on_response):
        self.header, self.respond = header, on_response

    def fail(self, code, details, trailing):
        self.failure = details
        self.settled.set()

    def add_done_callback(self, callback):
        pass


def started(clock=None, **settings):
    config = ClientConfig.resolve(bootstrap_servers=LOCAL, **settings)
    authenticator = Authenticator(config, clock or Clock(), random.Random(1))
    authenticator.start()
    return authenticator


async def call(authenticator, address=LOCAL):
    one = Call()
    authenticator.authorize(address, one, lambda _: one.settled.set())
    await one.settled.wait()
    return one


@pytest.mark.parametrize(
    ("settings", "part"),
    [
        ({"password": SECRET}, "both username and password"),
        ({"token": SECRET, "token_file": "a"}, "only one of token and token.file"),
        ({"token": SECRET.encode()}, "must be a string, not bytes"),
        ({"token": f"{SECRET}\r\nx: y"}, "printable ASCII"),
        ({"token_callback": SECRET}, "must be callable"),
        ({"username": f"a:{SECRET}", "password": "b"}, "colon"),
        ({"security.protocol": "SASL_SSL"}, "requires username"),
        ({"sasl.jaas.config": SECRET}, "not supported"),
        ({SECRET: ""}, "unknown setting"),
        ({"bootstrap.servers": "user:hunter2@broker.invalid:1"}, "host:port"),
        ({"bootstrap.servers": f"{SECRET}@broker.invalid:1"}, "host:port"),
        ({"username": "a", "password": f"{SECRET}\ud800"}, "UTF-8"),
        ({"bootstrap.servers": "broker.invalid:1", "token": SECRET}, "without TLS"),
    ],
)
def test_errors_about_settings_quote_no_secret(settings, part):
    """Kafka showed secrets in its responses (CVE-2019-12399)."""
    with pytest.raises(InvalidConfigError, match=part) as caught:
        ClientConfig.resolve(settings)
    assert "hunter2" not in str(caught.value)


def test_a_private_key_in_place_of_its_path_is_not_quoted():
    key = "-----BEGIN KEY-----\nhunter2"
    files = {"ssl_key_location": key, "ssl_certificate_location": "c"}
    with pytest.raises(InvalidConfigError, match=r"ssl\.key\.location") as caught:
        Credentials(ClientConfig.resolve(security_protocol="SSL", **files)).context()
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("client", [Admin, Producer])
def test_an_address_in_place_of_the_settings_is_explained(client):
    with pytest.raises(InvalidConfigError, match="bootstrap_servers="):
        client(LOCAL)


def test_repr_shows_no_secret():
    handler = MillstreamHandler(bootstrap_servers=LOCAL, token=SECRET)
    handler.close()
    assert SECRET not in repr((ClientConfig.resolve(token=SECRET), vars(handler)))


def test_the_header_is_never_indexed():
    (field,) = hpack.Decoder().decode(encode_secret(b"authorization", b"Bearer x"))
    assert isinstance(field, hpack.NeverIndexedHeaderTuple)


async def test_an_advertised_address_gets_credentials_only_with_tls_or_permission():
    remote = "broker.invalid:1"
    refused = await call(started(token=SECRET), remote)
    assert refused.header is None
    assert "without TLS" in refused.failure
    assert (await call(started(token=SECRET), "[::1]:1")).header
    assert (await call(started(token=SECRET, security_protocol="SASL_SSL"), remote)).header
    assert (await call(started(token=SECRET, plaintext_credentials_allow=True), remote)).header


async def test_a_rejected_password_is_not_sent_again_before_a_pause():
    clock = Clock()
    authenticator = started(clock, username="a", password="b")
    first = await call(authenticator)
    assert first.header == "Basic YTpi"
    assert not first.respond(REJECTED, "wrong")
    assert (await call(authenticator)).failure == "wrong"
    clock.now_ms += 2_000
    assert (await call(authenticator)).header


async def test_a_callback_is_cached_and_called_once_after_a_rejection():
    tokens = iter("abc")
    authenticator = started(token_callback=lambda: next(tokens))
    calls = [await call(authenticator) for _ in range(2)]
    assert [one.header for one in calls] == ["Bearer a"] * 2
    assert all(one.respond(REJECTED, "expired") for one in calls)
    second = await call(authenticator)
    assert second.header == "Bearer b"
    assert not second.respond(REJECTED, "wrong")
    assert (await call(authenticator)).failure == "wrong"
    authenticator.stop()


async def test_a_blocked_callback_times_out_and_does_not_block_the_loop():
    release = threading.Event()
    authenticator = started(token_callback=release.wait, request_timeout_ms=10)
    assert "did not return" in (await call(authenticator)).failure
    authenticator.stop()
    release.set()


@pytest.mark.parametrize(
    "result", [b"a", ("a", 3600), ("a", True), ("a", float("nan")), ("a", EARLIEST), ("a",)]
)
async def test_an_invalid_result_of_a_callback_fails_the_calls(result):
    authenticator = started(token_callback=lambda: result)
    assert "must return a string" in (await call(authenticator)).failure
    authenticator.stop()


@pytest.mark.parametrize("expiry", [LATEST, float("inf"), 10**400], ids=["max", "inf", "huge"])
async def test_a_token_may_expire_in_the_distant_future(expiry):
    authenticator = started(token_callback=lambda: ("a", expiry))
    assert (await call(authenticator)).header == "Bearer a"
    authenticator.stop()


@pytest.mark.parametrize("error", [asyncio.CancelledError, SystemExit])
async def test_an_async_callback_is_called_again_after_a_base_exception(error):
    errors = [error]

    async def callback():
        if errors:
            raise errors.pop()
        return "a"

    authenticator = started(token_callback=callback)
    assert f"raised {error.__name__}" in (await call(authenticator)).failure
    while not (await call(authenticator)).header:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    authenticator.stop()


async def test_a_new_client_reuses_a_shared_token_until_it_is_rejected_or_expires():
    results = iter(["a", ("b", 2e9), "c"])
    shared, clock = SharedCallback(lambda: next(results)), Clock()

    async def first_call():
        authenticator = started(clock, token_callback=shared)
        one = await call(authenticator)
        authenticator.stop()
        return one

    assert (await first_call()).header == "Bearer a"
    reused = await first_call()
    assert reused.header == "Bearer a"
    reused.respond(REJECTED, "revoked")
    assert [(await first_call()).header for _ in range(2)] == ["Bearer b"] * 2
    clock.wall_s = lambda: 3e9
    assert (await first_call()).header == "Bearer c"


def test_the_handler_calls_the_callback_once_during_an_outage(monkeypatch):
    monkeypatch.setattr("millstream.logging.delivery.BLOCK_S", 0.2)
    calls = []
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        options = {
            "bootstrap_servers": f"127.0.0.1:{closed.getsockname()[1]}",
            "token_callback": lambda: calls.append(1) or "a",
        }
        delivery = Delivery("logs", options, ProblemReporter())
        delivery.begin([Line(b"line", b"", 0)])
        for _ in range(3):
            assert not delivery.advance()
        delivery.close()
    assert calls == [1]


async def test_the_last_token_stays_in_use_while_its_file_is_unusable(tmp_path, caplog):
    path = tmp_path / "token"
    with pytest.raises(InvalidConfigError, match=r"cannot read token\.file"):
        started(token_file=path)
    path.write_text("a\n")
    authenticator = started(token_file=path)
    path.write_text("")
    assert (await call(authenticator)).header == "Bearer a"
    assert "is empty" in caplog.text
    path.write_text("b")
    assert (await call(authenticator)).header == "Bearer b"
