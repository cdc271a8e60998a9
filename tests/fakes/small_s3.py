"""An S3 server in the test's process, which a test can make reject any request."""

import hashlib
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.fakes.s3_server import S3Bucket

_PAGE_KEYS = 1000


class Received(NamedTuple):
    """A request. The names of its headers are in lower case."""

    method: str
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes


class Rejection(NamedTuple):
    """An error response."""

    status: int
    code: str
    message: str = ""


class SmallS3:
    """A context manager that serves one bucket on loopback. It lacks multipart uploads."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.requests: list[Received] = []
        self.reject: Callable[[Received], Rejection | None] = lambda _: None

    def __enter__(self) -> "SmallS3":
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.s3 = self
        self.bucket = S3Bucket("bucket", f"http://127.0.0.1:{self._server.server_port}")
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_) -> None:
        self._server.shutdown()
        self._server.server_close()

    def respond(self, request: Received) -> Rejection | bytes:
        self.requests.append(request)
        if rejection := self.reject(request):
            return rejection
        if "uploads" in request.query:
            return Rejection(501, "NotImplemented")
        if "list-type" in request.query:
            return self._list(request.query)
        if "delete" in request.query or request.method == "DELETE":
            keys = re.findall("<Key>(.*?)</Key>", request.body.decode()) or [request.key]
            for key in keys:
                self.objects.pop(key, None)
            return _document(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
        if request.method == "PUT":
            self.objects[request.key] = request.body
            return b""
        return self.objects.get(request.key, Rejection(404, "NoSuchKey"))

    def _list(self, query: dict[str, str]) -> bytes:
        prefix = query.get("prefix", "")
        after = query.get("continuation-token") or query.get("start-after", "")
        keys = sorted(key for key in list(self.objects) if key.startswith(prefix) and key > after)
        if "delimiter" in query:
            rests = (key.removeprefix(prefix) for key in keys)
            folders = sorted({rest.partition("/")[0] for rest in rests if "/" in rest})
            return _document(
                f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"
                for name in folders
            )
        elements = [
            f"<Contents><Key>{key}</Key><Size>{len(self.objects.get(key, b''))}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key in keys[:_PAGE_KEYS]
        ]
        if len(keys) > _PAGE_KEYS:
            elements.append(
                f"<NextContinuationToken>{keys[_PAGE_KEYS - 1]}</NextContinuationToken>"
            )
        return _document(elements)


def _document(elements) -> bytes:
    return f"<Result>{''.join(elements)}</Result>".encode()


class _Handler(BaseHTTPRequestHandler):
    def serve(self) -> None:
        url = urlsplit(self.path)
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Received(
            method=self.command,
            key=unquote(url.path)[1:].partition("/")[2],
            query=dict(parse_qsl(url.query, keep_blank_values=True)),
            headers=headers,
            body=self.rfile.read(int(headers.get("content-length", 0))),
        )
        body = self.server.s3.respond(request)
        wanted = re.fullmatch(r"bytes=(\d+)-(\d+)", headers.get("range", ""))
        if isinstance(body, Rejection):
            self.send_response_only(body.status)
            body = _document([f"<Code>{body.code}</Code><Message>{body.message}</Message>"])
        elif wanted:
            self.send_response_only(206)
            self.send_header("Content-Range", f"bytes {wanted[1]}-{wanted[2]}/{len(body)}")
            body = body[int(wanted[1]) : int(wanted[2]) + 1]
        else:
            self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", hashlib.md5(request.body, usedforsecurity=False).hexdigest())
        self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        if self.command != "HEAD":
            with suppress(ConnectionError):  # The client may have cancelled its request.
                self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve
