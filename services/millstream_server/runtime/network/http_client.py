"""Sends a node's HTTP requests to other services, such as identity providers and webhooks.

Redirects are not followed, so a service cannot make the node read a file or call another server
(CVE-2025-27817). A URL may be a secret, so no part of it appears in errors or in the log.
"""

import asyncio
import logging
import os
import socket
import ssl
from collections.abc import Callable, Container, Mapping
from contextlib import closing, suppress
from ipaddress import ip_address, ip_network
from typing import Any
from urllib.request import getproxies_environment, proxy_bypass

import httpx
import msgspec

from millstream.transport.tls_context import new_context
from millstream_server.runtime.network.addresses import is_loopback

# At lower levels, these libraries log URLs and headers.
logging.getLogger("httpx").setLevel(logging.WARNING)
logging.getLogger("httpcore").setLevel(logging.WARNING)

_HEADERS = {"User-Agent": "millstream", "Accept-Encoding": "identity", "Connection": "close"}


class RequestError(OSError):
    """A request got no usable response."""


class NoResponseError(RequestError):
    """The request was sent, so the server may have acted on it."""


class HttpResponse(msgspec.Struct, frozen=True):
    """A response with any status. The names of its headers are case-insensitive."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def tls_context(ca_file: str = "") -> ssl.SSLContext:
    """Return a context that verifies servers with the CAs of a file, or else of the system."""
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file:
        context.load_verify_locations(ca_file)
    else:
        context.load_default_certs()
    return context


def request(
    method: str,
    url: str,
    headers: Mapping[str, str],
    body: bytes | None = None,
    *,
    tls: Callable[[], ssl.SSLContext],
    timeout_s: float,
    read_bytes: int = 0,
    read_statuses: Container[int] = range(1000),
    use_proxy: bool = True,
    is_wanted: Callable[[], bool] = lambda: True,
) -> HttpResponse:
    """Send a request, and read up to ``read_bytes`` of the response's body. Raises RequestError.

    The body is read only if the status is one of ``read_statuses``.

    This blocks for at most ``timeout_s``, however slowly the server responds. Credentials in the
    URL are sent as Basic authentication. ``tls`` is called only for HTTPS. Connecting can take
    seconds, so ``is_wanted`` can cancel the request just before it is written.
    """
    was_sent = False

    async def trace(event: str, details: Mapping[str, Any]) -> None:
        nonlocal was_sent
        if event.endswith("receive_response_headers.started"):
            was_sent = details["request"].method != b"CONNECT"
        if event.endswith("send_request_headers.started") and not is_wanted():
            raise RequestError("the request was cancelled")

    async def exchange() -> HttpResponse:
        target = httpx.URL(url)
        context = tls() if target.scheme == "https" else new_context(ssl.PROTOCOL_TLS_CLIENT)
        proxy = _proxy_for(target, tls) if use_proxy else None
        all_headers = httpx.Headers(_HEADERS)
        for name, value in headers.items():
            all_headers[name] = value  # names that differ only in case are one header
        async with (
            asyncio.timeout(timeout_s),
            httpx.AsyncClient(verify=context, proxy=proxy, trust_env=False, timeout=None) as client,
            client.stream(
                method,
                target,
                headers=all_headers,
                content=body,
                extensions={"trace": trace},
            ) as response,
        ):
            is_read = read_bytes and response.status_code in read_statuses
            start = await anext(response.aiter_raw(read_bytes), b"") if is_read else b""
            return HttpResponse(response.status_code, response.headers, start)

    # Only the asynchronous client can be interrupted at a deadline. On the node's event loop, a
    # name lookup that hangs would delay those of other nodes, and asyncio.run would wait for it.
    with closing(asyncio.SelectorEventLoop()) as loop:
        try:
            return loop.run_until_complete(exchange())
        except RequestError:
            raise
        except TimeoutError:
            reason = f"there was no complete response within {timeout_s:g} s"
        except (httpx.HTTPError, httpx.InvalidURL, OSError, ValueError) as error:
            reason = reason_of(error)
        finally:
            loop.run_until_complete(_finish_tasks())
    raise NoResponseError(reason) if was_sent else RequestError(reason)


async def _finish_tasks() -> None:
    """Close the generators of a response that was not read to its end."""
    await asyncio.get_running_loop().shutdown_asyncgens()
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)


def _proxy_for(target: httpx.URL, tls: Callable[[], ssl.SSLContext]) -> httpx.Proxy | None:
    """Apply HTTPS_PROXY, HTTP_PROXY and NO_PROXY. As in Go, loopback never uses a proxy."""
    proxies = getproxies_environment()
    url = proxies.get(target.scheme)
    if not url or is_loopback(target.host) or proxy_bypass(target.netloc.decode()):
        return None
    for excluded in proxies.get("no", "").split(","):
        with suppress(ValueError):  # the standard library knows names, but no CIDR ranges
            if ip_address(target.host) in ip_network(excluded.strip(), strict=False):
                return None
    if url.startswith("https://"):
        return httpx.Proxy(url, ssl_context=tls())
    if "://" in url and not url.startswith("http://"):
        raise RequestError(f"{target.scheme.upper()}_PROXY must be an http or https URL")
    return httpx.Proxy(f"http://{url.removeprefix('http://')}")


def reason_of(error: BaseException) -> str:
    """Describe an error without its message, which may name the host or quote the response."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"the TLS certificate is not trusted ({error.verify_message.partition(',')[0]})"
        case ssl.SSLError():
            return f"TLS failed ({error.reason or 'the connection was closed'})"
        case socket.gaierror():
            return "the host name cannot be resolved"
        case OSError(errno=int(number)):
            return f"the request failed ({os.strerror(number)})"
        case httpx.ProxyError():
            return "the proxy rejected the connection"
        case httpx.RemoteProtocolError():
            return "the HTTP response is missing or invalid"
        case httpx.InvalidURL() | httpx.UnsupportedProtocol() | UnicodeError():
            return "the URL is invalid"
        case BaseExceptionGroup():
            return reason_of(error.exceptions[0])
    cause = error.__cause__ or error.__context__
    return reason_of(cause) if cause else f"the request failed ({type(error).__name__})"
