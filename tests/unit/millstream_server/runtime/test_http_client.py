"""A node's HTTP requests are bounded, and their errors do not reveal the URL."""

import os
import socket
import ssl
import threading
import time
from base64 import b64encode

import pytest
import trustme

from millstream_server.runtime.network import http_client
from millstream_server.runtime.network.http_client import RequestError
from tests.fakes.webhook import Webhook


@pytest.fixture
def server(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with Webhook() as server:
        yield server


@pytest.fixture
def proxy(server, monkeypatch):
    with Webhook() as proxy:
        monkeypatch.setenv("HTTP_PROXY", proxy.origin)
        monkeypatch.setenv("HTTPS_PROXY", proxy.origin.replace("http://", "user:password@"))
        yield proxy


def post(url, **options):
    options = {"tls": http_client.tls_context, "timeout_s": 60} | options
    return http_client.request("POST", url, {}, b"{}", **options)


def reason_of(url, **options):
    with pytest.raises(RequestError) as raised:
        post(url, **options)
    assert raised.value.__context__ is None
    return str(raised.value)


def endless(start, piece):
    def respond(stream):
        stream.write(start)
        while stream.write(piece):
            time.sleep(0.01)

    return respond


def test_credentials_in_the_url_become_basic_authentication(server):
    post(server.url.replace("//", "//ada:p%40ss@"))
    assert server.requests[0].headers["Authorization"] == f"Basic {b64encode(b'ada:p@ss').decode()}"


@pytest.mark.parametrize("read_bytes", [0, 1500])
def test_only_the_requested_part_of_an_endless_body_is_read(server, read_bytes):
    server.respond = endless(b"HTTP/1.1 200 OK\r\n\r\n", b"x" * 1000)
    assert post(server.url, read_bytes=read_bytes).body == b"x" * read_bytes


@pytest.mark.parametrize("start", [b"HTTP/1.1 200 OK\r\nA: ", b"s3cret\r\n\r\n"])
def test_endless_or_invalid_headers_are_an_error(server, start):
    server.respond = endless(start, b"x" * 50_000)
    assert reason_of(server.url) == "the HTTP response is missing or invalid"


def test_the_deadline_covers_a_response_that_trickles(server):
    server.respond = endless(b"HTTP/1.1 200 OK\r\nA: ", b"x")
    assert reason_of(server.url, timeout_s=0.2) == "there was no complete response within 0.2 s"


def test_the_deadline_covers_a_name_lookup(server, monkeypatch):
    released, look_up = threading.Event(), socket.getaddrinfo

    def look_up_slowly(host, port, *more, **options):
        if port == server.server_port:  # Other threads of the process may look up names too.
            released.wait()
            raise socket.gaierror
        return look_up(host, port, *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up_slowly)
    try:
        assert "within 0.2 s" in reason_of(f"http://localhost:{server.server_port}", timeout_s=0.2)
    finally:
        released.set()


def test_a_request_can_be_cancelled_after_connecting(server):
    assert reason_of(server.url, is_wanted=lambda: False) == "the request was cancelled"
    assert server.requests == []


def test_a_closed_port_is_reported_without_its_address():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert reason_of(url) == "the request failed (Connection refused)"


def test_a_certificate_for_another_host_is_rejected_without_naming_the_host():
    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("other.invalid").configure_cert(tls)
    with Webhook(tls) as server, authority.cert_pem.tempfile() as path:
        reason = reason_of(server.url, tls=lambda: http_client.tls_context(path))
    assert reason == "the TLS certificate is not trusted (IP address mismatch)"


def test_a_proxy_is_used_except_for_loopback_and_excluded_hosts(server, proxy, monkeypatch):
    post(server.url)
    monkeypatch.setattr(http_client, "is_loopback", lambda _: False)
    post(server.url, use_proxy=False)
    post(f"{server.origin}/proxied")
    for excluded in ("other.invalid, 127.0.0.1", "other.invalid, 127.0.0.0/8"):
        monkeypatch.setenv("NO_PROXY", excluded)
        post(server.url)
    assert [request.path for request in proxy.requests] == [f"{server.origin}/proxied"]
    assert len(server.requests) == 4


def test_https_uses_a_tunnel_with_the_credentials_of_the_proxy(server, proxy, monkeypatch):
    monkeypatch.setattr(http_client, "is_loopback", lambda _: False)
    proxy.status = 407
    assert reason_of(server.url.replace("http", "https")) == "the proxy rejected the connection"
    (request,) = proxy.requests
    assert request.path == f"127.0.0.1:{server.server_port}"
    assert request.headers["Proxy-Authorization"].startswith("Basic ")
