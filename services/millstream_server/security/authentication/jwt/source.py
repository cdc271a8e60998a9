"""Reads the JWKS from its file or URL. The functions block, and raise OSError or ValueError."""

import socket
import ssl
import threading
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import BinaryIO
from urllib.parse import urlsplit, urlunsplit

from millstream.transport.tls_context import new_context
from millstream_server.security.config import JwtConfig

BYTES_MAX = 1024 * 1024
_HEADERS = {"Accept": "application/jwk-set+json, application/json", "User-Agent": "millstream"}


def read_jwks(config: JwtConfig, timeout_s: float) -> bytes:
    """Return the content of the JWKS. ``timeout_s`` applies to connecting and to the response."""
    if config.jwks_file:
        with open(config.jwks_file, "rb") as file:
            return _read(file)
    url = urlsplit(config.jwks_url)
    connection = (
        HTTPSConnection(url.netloc, timeout=timeout_s, context=tls_context(config))
        if url.scheme == "https"
        else HTTPConnection(url.netloc, timeout=timeout_s)
    )
    with closing(connection):
        connection.connect()
        # The socket's timeout applies to each read, so it does not stop a slow stream of bytes.
        watchdog = threading.Timer(timeout_s, _interrupt, (connection.sock,))
        watchdog.start()
        try:
            return _get(connection, urlunsplit(("", "", url.path or "/", url.query, "")))
        except HTTPException as error:
            raise ValueError(f"the HTTP response is invalid ({type(error).__name__})") from None
        finally:
            watchdog.cancel()
            watchdog.join()


def tls_context(config: JwtConfig) -> ssl.SSLContext:
    """Return a context that verifies the provider's certificate and host name."""
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    if config.jwks_ca_file:
        context.load_verify_locations(config.jwks_ca_file)
    else:
        context.load_default_certs()
    return context


def _get(connection: HTTPConnection, target: str) -> bytes:
    """Redirects are not followed, so the provider cannot make the node read a file or call another
    server (CVE-2025-27817)."""
    connection.request("GET", target, headers=_HEADERS)
    with connection.getresponse() as response:
        if response.status != HTTPStatus.OK:
            hint = ", and redirects are not followed" if response.getheader("Location") else ""
            raise ValueError(f"the HTTP status is {response.status}{hint}")
        return _read(response)


def _read(stream: BinaryIO | HTTPResponse) -> bytes:
    data = stream.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise ValueError(f"the content has more than {BYTES_MAX} bytes")
    return data


def _interrupt(connected: socket.socket) -> None:
    with suppress(OSError):
        # SSLSocket's own method would also discard the TLS state that the reading thread uses.
        socket.socket.shutdown(connected, socket.SHUT_RDWR)
