"""Connections that send small requests again and again.

They use plain sockets, because generating the load must cost much less CPU than serving it.
"""

import re
import select
import socket
import struct
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import cycle, islice
from random import Random

from millstream.record import build_batch, encode_records
from millstream.transport import frames
from millstream.transport.header_fields import encode_fields
from millstream.v1.broker_service_pb2 import ProduceResponse
from tests.cluster.request_cost.single_records import VALUE
from tests.cluster.request_cost.versions import BenchmarkError
from tests.fakes.broker_node import produce_request
from tests.fakes.kafka_batches import Sent, kafka_batch
from tests.kafka.raw_requests import encode_partition, encode_request

_TIMEOUT_S = 30
_READ_BYTES = 4096
_STREAM = 1
# A gRPC message begins with a flag for compression and its length.
_PREFIX = struct.Struct(">BI")
_HEAD = struct.Struct(">xHBB4x")
_CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)
_HEADERS = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/millstream.v1.BrokerService/Produce"),
    (b":authority", b"localhost"),
    (b"te", b"trailers"),
    (b"content-type", b"application/grpc"),
]


class Sender(ABC):
    """A connection, and its next ``request``. A produce request holds one record, with acks=all and
    without idempotence."""

    def __init__(self, address: str, request: bytes) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.request = request
        self._unread = b""

    @abstractmethod
    def receive(self, data: bytes) -> bool:
        """Return whether these bytes complete a response. Raises BenchmarkError if the request
        failed."""


class KafkaSender(Sender):
    """Sends version 7 of Kafka's Produce request."""

    def __init__(self, address: str, topic: str, partition: int) -> None:
        batch = kafka_batch([Sent(VALUE, time_ms=time.time_ns() // 1_000_000)])
        target = encode_partition(topic, partition)
        body = struct.pack(">hhi", -1, -1, _TIMEOUT_S * 1000) + target + len(batch).to_bytes(4)
        super().__init__(address, encode_request(0, 7, body + batch))
        # The error code follows the length, the correlation id and the partition.
        self._error = slice(8 + len(target), 10 + len(target))

    def receive(self, data: bytes) -> bool:
        data = self._unread + data
        if len(data) < 4 + int.from_bytes(data[:4]):
            self._unread = data
            return False
        self._unread = b""
        if data[self._error] != b"\0\0":
            code = int.from_bytes(data[self._error], signed=True)
            raise BenchmarkError(f"a request failed with Kafka's error code {code}")
        return True


class GrpcSender(Sender):
    """Sends messages on one Produce stream. A single small request cannot exhaust the broker's
    flow-control window, so the window is not tracked."""

    def __init__(self, address: str, topic_id: bytes, partition: int) -> None:
        now_ms = time.time_ns() // 1_000_000
        batch = build_batch(
            encode_records([VALUE]),
            record_count=1,
            base_timestamp_ms=now_ms,
            max_timestamp_ms=now_ms,
        )
        message = produce_request(topic_id, batch, partition=partition).SerializeToString()
        prefixed = _PREFIX.pack(0, len(message)) + message
        super().__init__(address, frames.frame(frames.DATA, 0, _STREAM, prefixed))
        self.socket.sendall(
            frames.PREFACE
            + frames.settings_frame({frames.INITIAL_WINDOW_SIZE: frames.WINDOW_MAX})
            + frames.window_update(0, frames.WINDOW_MAX - frames.FIRST_WINDOW)
            + frames.frame(frames.HEADERS, frames.END_HEADERS, _STREAM, encode_fields(_HEADERS))
        )

    def receive(self, data: bytes) -> bool:
        data = self._unread + data
        responded = False
        while len(data) >= _HEAD.size:
            length, kind, flags = _HEAD.unpack_from(data)
            end = _HEAD.size + length
            if len(data) < end:
                break
            if kind == frames.DATA:
                # The broker does not split a small message across frames.
                (result,) = ProduceResponse.FromString(
                    data[_HEAD.size + _PREFIX.size : end]
                ).results
                if result.error:
                    raise BenchmarkError(f"a request failed: {result.message}")
                responded = True
            else:
                self._control(kind, flags, data[_HEAD.size : end])
            data = data[end:]
        self._unread = data
        return responded

    def _control(self, kind: int, flags: int, payload: bytes) -> None:
        if kind in (frames.SETTINGS, frames.PING) and not flags & frames.ACK:
            echoed = payload if kind == frames.PING else b""
            self.socket.sendall(frames.frame(kind, frames.ACK, 0, echoed))
        elif kind in (frames.RST_STREAM, frames.GOAWAY) or (
            kind == frames.HEADERS and flags & frames.END_STREAM
        ):
            raise BenchmarkError(f"the broker closed a Produce stream: {payload!r}")


class HttpSender(Sender):
    """Posts one body after another over HTTP/1.1."""

    def __init__(self, address: str, path: str, content_type: str, bodies: Iterator[bytes]) -> None:
        head = (
            f"POST {path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: {content_type}\r\n".encode()
        )
        self._requests = (
            b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body) for body in bodies
        )
        super().__init__(address, next(self._requests))

    def receive(self, data: bytes) -> bool:
        self._unread += data
        head, separator, body = self._unread.partition(b"\r\n\r\n")
        length = _CONTENT_LENGTH.search(head)
        if not separator or (length and len(body) < int(length[1])):
            return False
        # The body of a successful export reports rejected lines.
        if body or not head.startswith(b"HTTP/1.1 2"):
            raise BenchmarkError(f"a request failed: {self._unread!r}")
        self._unread = b""
        self.request = next(self._requests)
        return True


def send_for(senders: Sequence[Sender], seconds: float) -> int:
    """Keep one request in flight on each connection, then wait for the last responses. Return the
    number of requests, all of which succeeded. Raises BenchmarkError."""
    end_s = time.perf_counter() + seconds
    with closing(_Requests(senders)) as requests:
        for sender in senders:
            requests.send(sender)
        while requests.in_flight:
            answered = requests.receive()
            if time.perf_counter() < end_s:
                for sender in answered:
                    requests.send(sender)
        return requests.sent_count


def send_paced(senders: Sequence[Sender], seconds: float, per_s: int) -> int:
    """Like ``send_for``, but the connections take turns and send at random times,
    as independent programs do. Every call uses the same times."""
    random = Random(1)
    due_s = time.perf_counter()
    with closing(_Requests(senders)) as requests:
        for sender in islice(cycle(senders), round(seconds * per_s)):
            due_s += random.expovariate(per_s)
            while (left_s := due_s - time.perf_counter()) > 0:
                requests.receive_within(left_s)
            while sender in requests.in_flight:
                requests.receive()
            requests.send(sender)
        while requests.in_flight:
            requests.receive()
        return requests.sent_count


class _Requests:
    """The requests of one run. Its methods raise BenchmarkError."""

    def __init__(self, senders: Sequence[Sender]) -> None:
        self.in_flight: set[Sender] = set()
        self.sent_count = 0
        self._by_descriptor = {sender.socket.fileno(): sender for sender in senders}
        self._poller = select.epoll()
        for sender in senders:
            self._poller.register(sender.socket, select.EPOLLIN)

    def close(self) -> None:
        self._poller.close()

    def send(self, sender: Sender) -> None:
        sender.socket.sendall(sender.request)
        self.in_flight.add(sender)
        self.sent_count += 1

    def receive(self) -> list[Sender]:
        """Wait for at least one response, and return the senders that have got theirs."""
        end_s = time.perf_counter() + _TIMEOUT_S
        while (left_s := end_s - time.perf_counter()) > 0:
            if answered := self.receive_within(left_s):
                return answered
        raise BenchmarkError(f"{len(self.in_flight)} requests had no response in {_TIMEOUT_S} s")

    def receive_within(self, timeout_s: float) -> list[Sender]:
        """Read once from the connections that have data, and return those with a whole response."""
        answered = []
        for descriptor, _ in self._poller.poll(timeout_s):
            sender = self._by_descriptor[descriptor]
            data = sender.socket.recv(_READ_BYTES)
            if not data:
                raise BenchmarkError("the server closed a connection")
            if sender.receive(data):
                self.in_flight.remove(sender)
                answered.append(sender)
        return answered
