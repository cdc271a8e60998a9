"""Stands before a Kafka listener, and can lose the answer to a Produce request."""

import socket
import socketserver
import threading
from contextlib import suppress

_PRODUCE = b"\0\0"


def _frames(connection):
    with connection.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size))


class _Connection(socketserver.BaseRequestHandler):
    def handle(self):
        self._produce_ids = set()
        with suppress(OSError), socket.create_connection(self.server.target) as node:
            threading.Thread(target=self._pass_requests, args=[node], daemon=True).start()
            for answer in _frames(node):
                if self.server.answers_to_lose and answer[4:8] in self._produce_ids:
                    self.server.answers_to_lose -= 1
                    return
                self.request.sendall(answer)

    def _pass_requests(self, node):
        with suppress(OSError):
            for request in _frames(self.request):
                if request[4:6] == _PRODUCE:
                    self._produce_ids.add(request[8:12])
                node.sendall(request)
            node.shutdown(socket.SHUT_WR)


class Relay(socketserver.ThreadingTCPServer):
    """``target`` is a host and a port. Instead of each of ``answers_to_lose`` it hangs up."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.target = None
        self.answers_to_lose = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()
