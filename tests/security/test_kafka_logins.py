"""SASL logins on the Kafka port, with real clients and with single requests."""

import asyncio
import gc
import hashlib
import socket
import struct
import time
import tracemalloc
from base64 import b64decode
from contextlib import ExitStack, closing, suppress
from functools import partial

import aiokafka
import confluent_kafka
import kafka
import pytest

from millstream.v1 import security_service_pb2 as pb
from millstream_server.kafka.port import limits
from millstream_server.security.authentication.authenticator import Authenticator
from millstream_server.security.authentication.scram import credential_of
from millstream_server.security.authentication.scram_exchange import ScramExchange
from millstream_server.security.quotas.accounts import Accounts
from tests.fakes.held_timers import HELD_S, HeldTimers
from tests.fakes.traced_memory import start_tracing, stop_tracing
from tests.security.kafka_clients import confluent_settings, python_settings
from tests.security.secured import TIMEOUT_S, secured_cluster
from tests.waiting import wait_until

PASSWORD = "correct horse battery"
FAILED, ILLEGAL_STATE = 58, 34


@pytest.fixture(scope="module")
def held_login_limit():
    """A slow machine would otherwise reach the time limit of a login."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "Limits", partial(limits.Limits, login_ms_max=1000 * HELD_S))
        yield


@pytest.fixture(scope="module")
def secured(tmp_path_factory, held_login_limit):
    config = {"kafka.max.connections": "20"}
    with secured_cluster(tmp_path_factory.mktemp("sasl"), config=config) as one:
        one.create_topic("logs")
        one.set_password("app", PASSWORD)
        yield one


@pytest.fixture(scope="module")
def token(secured):
    return secured.token("app", ("WRITE", "topic:logs"))


class Wire:
    def __init__(self, secured):
        host, port = secured.cluster.kafka_bootstrap.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)

    def close(self):
        self.socket.close()

    def receive(self):
        """Return the next frame, or None if the node has closed the connection."""
        try:
            size = self.socket.recv(4, socket.MSG_WAITALL)
            size = int.from_bytes(size) if size else None
            return size and self.socket.recv(size, socket.MSG_WAITALL)
        except ConnectionResetError:
            return None

    def frame(self, data):
        self.socket.sendall(struct.pack(">i", len(data)) + data)
        return self.receive()

    def request(self, key, version, body=b""):
        response = self.frame(struct.pack(">hhih", key, version, 1, 0) + body)
        return response and response[4:]

    def handshake(self, name=b"PLAIN", version=1):
        return int.from_bytes(self.request(17, version, struct.pack(">h", len(name)) + name)[:2])

    def authenticate(self, text):
        return self.request(36, 1, struct.pack(">i", len(text)) + text.encode())

    def log_in(self, token, user="token", authzid=""):
        return self.handshake() or int.from_bytes(
            self.authenticate(f"{authzid}\0{user}\0{token}")[:2]
        )

    def is_served(self):
        return self.request(16, 0) is not None


@pytest.fixture
def wire(secured):
    with closing(Wire(secured)) as one:
        yield one


@pytest.mark.parametrize("mechanism", ["PLAIN", "OAUTHBEARER"])
def test_confluent_kafka_produces_with_a_token(secured, token, mechanism):
    settings = confluent_settings(secured, token, "app") | {"sasl.mechanism": mechanism}
    if mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (token, time.time() + 600, "app", {"trace": "1"})
    producer, errors = confluent_kafka.Producer(settings), []
    producer.produce("logs", b"line", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_S)
    assert errors == [None]


def test_confluent_kafka_reports_a_wrong_token(secured):
    errors = []
    producer = confluent_kafka.Producer(confluent_settings(secured, "x"), error_cb=errors.append)
    producer.produce("logs", b"line")
    wait_until(lambda: producer.poll(0.05) is not None and "Authentication failed" in str(errors))
    producer.purge()


async def test_aiokafka_produces_with_a_token(secured, token):
    async with aiokafka.AIOKafkaProducer(**python_settings(secured, token)) as producer:
        await producer.send_and_wait("logs", b"line")


def test_kafka_python_produces_with_a_token(secured, token):
    with closing(kafka.KafkaProducer(**python_settings(secured, token))) as producer:
        producer.send("logs", b"line").get(TIMEOUT_S)


@pytest.mark.usefixtures("token")
@pytest.mark.parametrize("name", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
async def test_all_clients_log_in_with_a_password(secured, name):
    settings = confluent_settings(secured, PASSWORD, "app") | {"sasl.mechanism": name}
    assert confluent_kafka.Producer(settings).list_topics("logs", TIMEOUT_S).brokers
    settings = python_settings(secured, PASSWORD, "app") | {"sasl_mechanism": name}
    async with aiokafka.AIOKafkaProducer(**settings) as producer:
        await producer.send_and_wait("logs", b"line")
    with closing(kafka.KafkaProducer(**settings)) as producer:
        producer.send("logs", b"line").get(TIMEOUT_S)


@pytest.mark.parametrize("name", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
@pytest.mark.parametrize("exists", [True, False])
def test_confluent_kafka_reports_a_wrong_scram_password(secured, name, exists):
    user, errors = f"{name}-{exists}", []  # the limit on failed logins is per user
    if exists:
        secured.set_password(user, PASSWORD)
    settings = confluent_settings(secured, "wrong password", user) | {"sasl.mechanism": name}
    producer = confluent_kafka.Producer(settings, error_cb=errors.append)
    wait_until(lambda: producer.poll(0.05) is not None and is_rejected(errors))
    assert "the user name or the password is wrong" in str(errors)


def is_rejected(errors):
    return confluent_kafka.KafkaError._AUTHENTICATION in [one.code() for one in errors]


@pytest.mark.parametrize("name", ["PLAIN", "SCRAM-SHA-512"])
def test_a_running_confluent_kafka_producer_loses_access_with_its_credential(secured, name):
    user, errors, results = f"revoked-{name}", [], []
    secret = secured.token(user, ("WRITE", "topic:logs"))
    if name != "PLAIN":
        secured.set_password(user, secret := PASSWORD)
    settings = confluent_settings(secured, secret, user) | {"sasl.mechanism": name}
    producer = confluent_kafka.Producer(settings, error_cb=errors.append)
    producer.produce("logs", b"before", on_delivery=lambda error, _: results.append(error))
    assert (producer.flush(TIMEOUT_S), results) == (0, [None])
    if name == "PLAIN":
        secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=secret.split("_")[1]))
    else:
        secured.set_password(user, "another password")
    wait_until(lambda: producer.poll(0.05) is not None and is_rejected(errors))
    producer.produce("logs", b"after", on_delivery=lambda error, _: results.append(error))
    producer.flush(0.2)  # Its result also counts the errors that wait for their callback.
    assert results == [None]
    producer.purge()


def test_a_wrong_password_is_rejected(wire):
    assert wire.log_in("wrong", "app") == FAILED


def test_scram_follows_rfc_7677_and_checks_the_nonce_and_the_proof():
    """CVE-2024-56128."""
    salt, nonce = b64decode("W22ZaJ0SNY7soEsUEjb6gQ=="), b"%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    salted = hashlib.pbkdf2_hmac("sha256", b"pencil", salt, 4096)
    stored = credential_of(pb.SCRAM_MECHANISM_SHA_256, 4096, salt, salted)
    exchange = ScramExchange("sha256", b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO", nonce)
    proof = b"dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    final = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%b,p=%b" % (nonce, proof)
    assert exchange.verify(stored, final) == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    assert exchange.verify(stored, final.replace(b"dHzb", b"AAAA")) is None
    with pytest.raises(ValueError, match="does not belong"):
        exchange.verify(stored, final.replace(b"r=", b"r=x"))


def test_a_request_without_a_login_closes_the_connection(wire):
    assert not wire.is_served()


def test_a_request_during_a_login_closes_the_connection(wire):
    assert wire.handshake() == 0
    assert not wire.is_served()


def test_sasl_authenticate_needs_a_handshake(wire, token):
    assert int.from_bytes(wire.authenticate(f"\0app\0{token}")[:2]) == ILLEGAL_STATE


def test_handshake_version_0_is_followed_by_raw_frames(wire, token):
    assert wire.handshake(version=0) == 0
    assert wire.frame(f"\0app\0{token}".encode()) == 0
    assert wire.is_served()


@pytest.mark.parametrize(("user", "authzid"), [("admin", ""), ("app", "admin")])
def test_a_token_cannot_log_in_as_another_user(wire, token, user, authzid):
    """CVE-2017-12610."""
    assert wire.log_in(token, user, authzid) == FAILED
    assert wire.receive() is None


def test_a_wrong_bearer_token_of_16_kib_gets_a_challenge_and_then_an_error(wire):
    assert wire.handshake(b"OAUTHBEARER") == 0
    assert b"invalid_token" in wire.authenticate(f"n,,\x01auth=Bearer {'x' * 16384}\x01\x01")
    assert int.from_bytes(wire.authenticate("\x01")[:2]) == FAILED


def test_reauthentication_can_change_the_token_but_not_the_user(secured, wire, token):
    assert wire.log_in(token) == 0
    assert wire.log_in(secured.token("app")) == 0
    assert wire.is_served()
    assert wire.log_in(secured.admin_token) == FAILED


def test_revoking_a_token_closes_its_connections(secured, wire):
    token = secured.token("leaver")
    assert wire.log_in(token) == 0
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=token.split("_")[1]))
    assert wire.receive() is None


def test_a_large_frame_before_login_is_rejected_by_its_size_field(wire):
    """CVE-2022-34917."""
    wire.socket.sendall(struct.pack(">i", 64 * 1024))
    assert wire.receive() is None


def test_a_client_gets_few_responses_before_login(wire):
    assert all(wire.request(18, 0) for _ in range(8))
    assert wire.request(18, 0) is None


def test_connections_without_a_login_cannot_use_up_the_limit(secured, token):
    wires = [Wire(secured) for _ in range(30)]
    try:
        assert wires[-1].log_in(token) == 0
        assert wires[0].receive() is None
    finally:
        for one in wires:
            one.close()


def test_a_crowd_above_the_limit_waits_and_logs_in(secured, token, monkeypatch):
    monkeypatch.setattr("millstream_server.runtime.transport.connection_limiter._PROTECTED_S", 60.0)
    with ExitStack() as stack:
        for one in [stack.enter_context(closing(Wire(secured))) for _ in range(30)]:
            assert one.log_in(token) == 0
            one.close()


def test_a_sasl_message_is_short_even_after_a_login(wire, token):
    assert (wire.log_in(token), wire.handshake()) == (0, 0)
    assert b"longer than 20480 bytes" in wire.authenticate(f"\0app\0{'x' * 30_000}")


@pytest.fixture
def quota(secured):
    """Give every user a quota that no test reaches."""
    change = partial(pb.AlterQuotasRequest, entity=pb.QuotaEntity(user=""))
    secured.admin.security.AlterQuotas(change(set={"request_rate": 1e6}))
    yield
    secured.admin.security.AlterQuotas(change(unset=["request_rate"]))


@pytest.mark.usefixtures("quota")
def test_a_client_has_no_quota_account_before_its_login(wire, token, monkeypatch):
    """An account outlives its connection, and displaces another account with its debt."""
    owners, account_of = [], Accounts.of

    def record(accounts, caller, *client_id):
        owners.append(caller.principal)
        return account_of(accounts, caller, *client_id)

    monkeypatch.setattr(Accounts, "of", record)
    assert wire.request(18, 0)
    assert wire.log_in(token) == 0
    assert wire.is_served()
    assert set(owners) == {"app"}


@pytest.mark.usefixtures("quota")
def test_a_raw_frame_of_one_byte_is_served_while_the_cluster_has_quotas(wire, capfd, caplog):
    assert wire.handshake(b"OAUTHBEARER", version=0) == 0
    assert b"invalid_token" in wire.frame(b"n,,\x01auth=Bearer wrong\x01\x01")
    assert wire.frame(b"\x01") is None
    assert "IndexError" not in caplog.text + "".join(capfd.readouterr())


@pytest.mark.usefixtures("held_login_limit")
def test_only_connections_without_a_login_are_closed_at_the_time_limit(tmp_path, monkeypatch):
    time_limits = HeldTimers(monkeypatch)
    with secured_cluster(tmp_path) as secured, ExitStack() as stack:
        known = stack.enter_context(closing(Wire(secured)))
        assert known.log_in(secured.admin_token) == 0
        silent, stalled = (stack.enter_context(closing(Wire(secured))) for _ in range(2))
        assert stalled.handshake() == 0
        wait_until(lambda: len(time_limits) == 3)
        time_limits.expire()
        assert (silent.receive(), stalled.receive()) == (None, None)
        assert known.is_served()


@pytest.mark.parametrize(("state", "kib_max"), [("incomplete", 48), ("verifying", 192)])
def test_a_connection_without_a_login_holds_little_memory(secured, monkeypatch, state, kib_max):
    """CVE-2022-34917. Measures Python's allocations, without the buffers of the kernel and TLS."""
    count, frame_bytes = 8, limits.Limits(0, 0, 0).login_request_bytes_max
    if state == "incomplete":
        mechanism, first = b"SCRAM-SHA-512", f"n,,n=app,r={'x' * 2000}"
        sent = frame_bytes.to_bytes(4) + bytes(frame_bytes - 1)
    else:
        # One wide character makes Python store four bytes for each character of the password.
        mechanism, first = b"PLAIN", ""
        message = "\0token\0\U0001f511".encode().ljust(frame_bytes - 14, b"x")
        sent = struct.pack(">ihhihi", frame_bytes, 36, 1, 1, 0, len(message)) + message
        sent *= 50
        monkeypatch.setattr(Authenticator, "with_token", lambda *_: asyncio.sleep(HELD_S))

    def held_bytes():
        with closing(Wire(secured)) as probe:  # the node reads the other connections meanwhile
            assert all(probe.request(18, 0) for _ in range(8))
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    with ExitStack() as stack:
        start_tracing()
        stack.callback(stop_tracing)
        before = held_bytes()
        wires = [stack.enter_context(closing(Wire(secured))) for _ in range(count)]
        for one in wires:
            assert one.handshake(mechanism) == 0
            assert not first or one.authenticate(first)[:2] == bytes(2)
            one.socket.setblocking(False)
            with suppress(BlockingIOError):
                one.socket.sendall(sent)
        each = (held_bytes() - before) // count
    assert frame_bytes < each < kib_max * 1024
