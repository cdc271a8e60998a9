"""A blocking client of Kafka's protocol that leaves all encoding to kio."""

import io
import socket
import struct
from collections import deque

from kio.index import load_response_schema
from kio.serial import entity_reader, entity_writer


def encoded_request(request, correlation_id=1, client_id="test"):
    """One of kio's requests with its header, without its size."""
    header = request.__header_schema__(
        request_api_key=request.__api_key__,
        request_api_version=request.__version__,
        correlation_id=correlation_id,
        client_id=client_id,
    )
    buffer = io.BytesIO()
    for part in (header, request):
        entity_writer(type(part))(buffer, part)
    return buffer.getvalue()


def decoded_response(data, key, version):
    """Decode the bytes after the size field into the correlation id and kio's response."""
    schema = load_response_schema(key, version)
    header, at = entity_reader(schema.__header_schema__)(data, 0)
    response, size = entity_reader(schema)(data, at)
    assert at + size == len(data)
    return header.correlation_id, response


class KafkaClient:
    """One connection, to the first of the addresses "host:port,…"."""

    def __init__(self, address, *, client_id="test", tls=None):
        host, _, port = address.split(",")[0].rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=30)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self._client_id = client_id
        self._sent = 0
        self._unanswered = deque()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def call(self, request):
        self.send(request)
        return self.receive()

    def send(self, request, *, answered=True):
        self._sent += 1
        if answered:
            self._unanswered.append((self._sent, request.__api_key__, request.__version__))
        self.send_frame(encoded_request(request, self._sent, self._client_id))

    def receive(self):
        """The response to the oldest request that has none yet."""
        expected, key, version = self._unanswered.popleft()
        correlation_id, response = decoded_response(self.receive_frame(), key, version)
        assert correlation_id == expected
        return response

    def send_frame(self, data):
        self.socket.sendall(struct.pack(">i", len(data)) + data)

    def receive_frame(self):
        """Raises ConnectionError if the node has closed the connection."""
        return self._read(struct.unpack(">i", self._read(4))[0])

    def _read(self, size):
        data = bytearray()
        while len(data) < size:
            more = self.socket.recv(size - len(data))
            if not more:
                raise ConnectionResetError("the node closed the connection")
            data += more
        return bytes(data)
