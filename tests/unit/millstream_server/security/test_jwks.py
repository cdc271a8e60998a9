"""The settings of a JWKS, how it is loaded, and how its keys are rotated."""

import asyncio
import ssl
import threading
import time

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from structlog.testing import capture_logs

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.settings import jwt_config
from millstream_server.security.authentication.jwt import key_cache
from millstream_server.security.authentication.jwt.key_cache import (
    JWKS_BYTES_MAX,
    PAUSE_MS,
    read_jwks,
)
from millstream_server.security.authentication.jwt.logins import JwtLogins
from tests.fakes.identity_provider import AUDIENCE, ISSUER, Provider, Signer, jwks_of
from tests.fakes.manual_clock import ManualClock
from tests.waiting import until

OLD, NEW = Signer("old"), Signer("new")
URL = "https://issuer.invalid/keys"


def config_of(url="", file="", ca="", **more):
    settings = {
        "authentication.mode": "required",
        "jwt.issuer": ISSUER,
        "jwt.audience": AUDIENCE,
        "jwt.jwks.url": url,
        "jwt.jwks.file": str(file),
        "jwt.jwks.ca.file": str(ca),
    }
    return jwt_config(NodeConfig.model_validate(settings | more))


@pytest.fixture
def provider():
    with Provider(OLD) as one:
        yield one


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
async def start(clock):
    started = []

    def start(config):
        started.append(JwtLogins(config, clock))
        started[-1].keys.start()
        return started[-1]

    yield start
    for one in started:
        one.keys.stop()


async def is_retriable(jwts, signer):
    with pytest.raises(ServiceError) as raised:
        await jwts.verify(signer.sign())
    return raised.value.reason is Reason.UNAVAILABLE


@pytest.mark.parametrize(
    "url",
    [
        "file:///keys.json",
        "ftp://127.0.0.1/keys",
        "http://issuer.invalid/keys",
        "http://127.0.0.1.issuer.invalid/keys",
        "http://127.0.0.1@issuer.invalid/keys",
        "https://user:secret@issuer.invalid/keys",
        "https:///keys",
        "https://issuer.invalid:port/keys",
        "https://[::1/keys",
        "https://issuer.invalid/a b",
        "https://issuer.invalid/\r\n",
        "issuer.invalid/keys",
    ],
)
def test_a_jwks_url_must_use_https_or_loopback(url):
    """CVE-2025-27817."""
    with pytest.raises(ValueError, match=r"jwt\.jwks\.url must be https"):
        config_of(url)


@pytest.mark.parametrize("url", [URL, "http://localhost:8080/keys", "http://[::1]/keys"])
def test_valid_jwks_urls_are_accepted(url):
    assert config_of(url).jwks_url == url


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({}, "exactly one of"),
        ({"url": URL, "file": "keys.json"}, "exactly one of"),
        ({"url": URL, "jwt.issuer": ""}, "set jwt.issuer and jwt.audience"),
        ({"file": "keys.json", "jwt.audience": ""}, "set jwt.issuer and jwt.audience"),
        ({"file": "keys.json", "ca": "ca.pem"}, "that uses https"),
        ({"url": URL, "jwt.principal.claim": ""}, "at least 1 character"),
    ],
)
def test_incomplete_jwt_settings_are_rejected(settings, message):
    with pytest.raises(ValueError, match=message):
        config_of(**settings)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "No such file"),
        (b"<", "not JSON"),
        (b"{}", "not a JWKS"),
        (jwks_of(), "no usable"),
        (jwks_of(OLD.jwk | {"use": "enc"}), "key 'old' has a .use. other"),
    ],
)
def test_an_unusable_jwks_file_is_reported_at_the_start(tmp_path, clock, content, message):
    if content is not None:
        (tmp_path / "keys").write_bytes(content)
    with pytest.raises(ValueError, match=f"cannot use jwt.jwks.file .*{message}"):
        JwtLogins(config_of(file=tmp_path / "keys"), clock)


def test_an_unusable_ca_file_is_reported_at_the_start(tmp_path, clock):
    with pytest.raises(ValueError, match=r"cannot use jwt\.jwks\.ca\.file"):
        JwtLogins(config_of(URL, ca=tmp_path / "missing"), clock)


@pytest.mark.parametrize(
    ("host", "is_trusted"), [("127.0.0.1", True), ("127.0.0.1", False), ("other.invalid", True)]
)
def test_https_verifies_the_ca_and_the_host(tmp_path, host, is_trusted):
    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(host).configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    with Provider(OLD, tls=tls) as provider:
        config = config_of(provider.url, ca=tmp_path / "ca.pem" if is_trusted else "")
        if is_trusted and host == "127.0.0.1":
            assert read_jwks(config, 60) == provider.body
            assert provider.requests == ["/keys?app=1"]
        else:
            with pytest.raises(OSError, match="the TLS certificate is not trusted"):
                read_jwks(config, 60)


def without_key_usage(authority):
    """Return a CA's certificate as a plain ``openssl req -x509`` would have written it."""
    full = x509.load_pem_x509_certificate(authority.cert_pem.bytes())
    key = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    validity = full.not_valid_before_utc, full.not_valid_after_utc
    builder = x509.CertificateBuilder(full.issuer, full.subject, key.public_key(), 1, *validity)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@pytest.mark.parametrize("trusted", ["intermediate", "root without key usage"])
def test_https_accepts_the_usual_kinds_of_private_ca(tmp_path, trusted):
    root, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issuer = root.create_child_ca()
    issuer.issue_cert("127.0.0.1").configure_cert(tls)
    pem = issuer.cert_pem.bytes() if trusted == "intermediate" else without_key_usage(root)
    (tmp_path / "ca.pem").write_bytes(pem)
    with Provider(OLD, tls=tls) as provider:
        assert read_jwks(config_of(provider.url, ca=tmp_path / "ca.pem"), 60) == provider.body


def test_redirects_are_not_followed(provider, tmp_path):
    """CVE-2025-27817."""
    (tmp_path / "keys").write_bytes(provider.body)
    for target in ((tmp_path / "keys").as_uri(), provider.url):
        provider.status, provider.headers = 302, {"Location": target}
        with pytest.raises(ValueError, match="302, and redirects are not followed"):
            read_jwks(config_of(provider.url), 60)
    assert len(provider.requests) == 2


def test_a_large_jwks_is_rejected(provider):
    provider.body += b" " * JWKS_BYTES_MAX
    with pytest.raises(ValueError, match="more than 1048576 bytes"):
        read_jwks(config_of(provider.url), 60)


async def test_a_response_that_never_ends_times_out_and_frees_the_thread(
    provider, start, clock, monkeypatch
):
    closed = threading.Event()

    def trickle(stream):
        try:
            stream.write(b"HTTP/1.1 200 OK\r\n\r\n")
            while stream.write(b" "):
                time.sleep(0.02)
        finally:
            closed.set()

    monkeypatch.setattr(key_cache, "_TIMEOUT_S", 0.5)
    provider.respond = trickle
    with capture_logs() as lines:
        jwts = start(config_of(provider.url))
        assert await is_retriable(jwts, OLD)
    assert [line["event"] for line in lines] == ["cannot load the JWKS"]
    assert jwts.keys.is_failing
    # On a busy machine, the time can be up before the request is sent.
    await until(lambda: closed.is_set() or not provider.requests)
    monkeypatch.undo()
    provider.publish(OLD)
    clock.advance(PAUSE_MS)
    assert await jwts.verify(OLD.sign())
    assert not jwts.keys.is_failing


async def test_concurrent_logins_with_a_new_key_share_one_refresh(provider, start, clock):
    jwts = start(config_of(provider.url))
    old = await jwts.verify(OLD.sign())
    provider.publish(OLD, NEW)
    clock.advance(PAUSE_MS)
    assert all(await asyncio.gather(*(jwts.verify(NEW.sign()) for _ in range(10))))
    assert len(provider.requests) == 2
    assert jwts.problem_of(old) == ""


async def test_unknown_keys_cause_refreshes_at_a_limited_rate(provider, start, clock):
    jwts = start(config_of(provider.url))
    await jwts.verify(OLD.sign())
    strangers = [Signer(str(number)) for number in range(20)]
    assert all([await is_retriable(jwts, stranger) for stranger in strangers])
    assert len(provider.requests) == 1
    clock.advance(PAUSE_MS)
    for stranger in strangers:
        with pytest.raises(ValueError, match="has no key"):
            await jwts.verify(stranger.sign())
    assert len(provider.requests) == 2
    # These logins cannot make the node reject a key that the provider has just added.
    provider.publish(NEW)
    assert await is_retriable(jwts, NEW)
    clock.advance(PAUSE_MS)
    assert await jwts.verify(NEW.sign())


async def test_only_a_limited_number_of_logins_wait_for_a_refresh(provider, start, monkeypatch):
    monkeypatch.setattr(key_cache, "_WAITING_MAX", 2)
    jwts = start(config_of(provider.url))
    logins = (jwts.verify(OLD.sign()) for _ in range(3))
    results = await asyncio.gather(*logins, return_exceptions=True)
    assert [isinstance(result, ServiceError) for result in results] == [False, False, True]


async def test_a_cancelled_login_does_not_cancel_the_refresh(provider, start):
    jwts = start(config_of(provider.url))
    first, second = (asyncio.create_task(jwts.verify(OLD.sign())) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    assert await second


@pytest.mark.parametrize(
    ("signers", "message"),
    [([NEW], "has no key"), ([], "has no key"), ([Signer("old")], "signature is wrong")],
    ids=["replaced", "withdrawn", "id reused"],
)
async def test_a_removed_key_ends_its_logins(tmp_path, start, signers, message):
    path, token = tmp_path / "keys", OLD.sign()
    path.write_bytes(jwks_of(OLD.jwk))
    jwts = start(config_of(file=path, **{"jwt.jwks.refresh.ms": 1000}))
    login = await jwts.verify(token)
    path.write_bytes(jwks_of(*(signer.jwk for signer in signers)))
    await until(lambda: jwts.problem_of(login))
    assert jwts.cached(token) is None
    with pytest.raises(ValueError, match=message):
        await jwts.verify(token)


@pytest.mark.parametrize(
    "failure",
    [
        {"status": 503},
        {"body": b"<html>"},
        {"body": b'{"error": "maintenance"}'},
        {"respond": lambda stream: None},
        {"respond": lambda stream: stream.write(b"not HTTP\r\n")},
    ],
)
async def test_old_keys_stay_while_the_provider_is_down(provider, start, clock, failure):
    jwts = start(config_of(provider.url))
    await jwts.verify(OLD.sign())
    vars(provider).update(failure)
    with capture_logs() as lines:
        for pause_ms in (PAUSE_MS, PAUSE_MS, 60_000):
            clock.advance(pause_ms)
            assert await is_retriable(jwts, NEW)
    assert [line["effect"] for line in lines] == ["the previous keys stay in use"] * 2
    assert await jwts.verify(OLD.sign(sub="another"))


async def test_the_log_omits_the_query_of_the_jwks_url(provider, start):
    with capture_logs() as lines:
        await start(config_of(f"{provider.url}&key=hunter2")).verify(OLD.sign())
    assert [line["source"] for line in lines] == [provider.url.removesuffix("?app=1")]


async def test_a_node_that_starts_during_an_outage_retries_by_itself(provider, start, monkeypatch):
    monkeypatch.setattr(key_cache, "PAUSE_MS", 10)
    provider.status = 503
    with capture_logs() as lines:
        jwts = start(config_of(provider.url))
        assert await is_retriable(jwts, OLD)
        provider.publish(OLD)
        await until(lambda: lines[-1]["event"] == "JWKS loaded")
    assert (lines[0]["log_level"], lines[0]["effect"]) == ("warning", "JWT logins fail")
    assert await jwts.verify(OLD.sign())


@pytest.mark.parametrize("key_id", ["constant", None])
async def test_a_key_that_is_replaced_under_its_id_causes_a_refresh(provider, start, clock, key_id):
    before, after = Signer(key_id), Signer(key_id)
    provider.publish(before)
    jwts = start(config_of(provider.url))
    old = await jwts.verify(before.sign())
    provider.publish(after)
    assert all([await is_retriable(jwts, after) for _ in range(20)])
    clock.advance(PAUSE_MS)
    assert all(await asyncio.gather(*(jwts.verify(after.sign()) for _ in range(10))))
    assert len(provider.requests) == 2
    assert jwts.problem_of(old)


@pytest.mark.parametrize(
    ("setting", "accepted"),
    [
        ("logs, api://logs,", ["logs", "api://logs", ["other", "logs"]]),
        (["logs", "api://logs"], ["logs", "api://logs"]),
        ("CN=logs,O=shop", ["CN=logs,O=shop"]),
    ],
)
async def test_a_jwt_needs_one_of_the_listed_audiences(provider, start, setting, accepted):
    jwts = start(config_of(provider.url, **{"jwt.audience": setting}))
    assert all([await jwts.verify(OLD.sign(aud=audience)) for audience in accepted])
    with pytest.raises(ValueError, match="audience does not match"):
        await jwts.verify(OLD.sign(aud=["", "log", "other"]))
