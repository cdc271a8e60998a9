"""A receiver of notifications on loopback."""

import json
import threading
import time
from contextlib import suppress
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Request(NamedTuple):
    path: str
    headers: Message
    body: Any
    #: ``time.monotonic()`` at its arrival.
    time_s: float
    #: The status of the response.
    status: int


class Webhook(ThreadingHTTPServer):
    """Records JSON requests. Responds with ``status`` and ``headers``, or else calls ``respond``
    with the stream. ``status`` may be a function of the request's body."""

    request_queue_size = 64

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.origin = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.url = f"{self.origin}/hooks/s3cret"
        self.status, self.headers, self.respond = 200, {}, None
        self.requests = []

    def accepted(self, **wanted):
        """Return the successful requests whose bodies have these values."""
        return [
            request
            for request in self.requests
            if request.status < 300 and all(request.body.get(key) == wanted[key] for key in wanted)
        ]

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        webhook, length = self.server, int(self.headers.get("Content-Length", 0))
        with suppress(ConnectionError):
            if len(content := self.rfile.read(length)) < length:
                return
            body = json.loads(content or "null")
            status, headers, respond = webhook.status, webhook.headers, webhook.respond
            status = status(body) if callable(status) else status
            webhook.requests.append(
                Request(self.path, self.headers, body, time.monotonic(), status)
            )
            if respond is not None:
                respond(self.wfile)
                return
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()

    def do_CONNECT(self):
        """Record the request of a client that takes this server for its proxy."""
        self.do_POST()

    def log_message(self, *_):
        pass
