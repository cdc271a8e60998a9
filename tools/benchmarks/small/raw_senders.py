"""Connections that send the same encoded produce request again and again.

They use plain sockets, because generating the load must cost much less CPU than serving it.
"""

import select
import socket
import struct
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence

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
_HEADERS = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/millstream.v1.BrokerService/Produce"),
    (b":authority", b"localhost"),
    (b"te", b"trailers"),
    (b"content-type", b"application/grpc"),
]


class Sender(ABC):
    """A connection whose ``request`` holds one record, with acks=all and without idempotence."""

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


def send_for(senders: Sequence[Sender], seconds: float) -> int:
    """Keep one request in flight on each connection, then wait for the last responses. Return the
    number of requests, all of which succeeded. Raises BenchmarkError."""
    by_descriptor = {sender.socket.fileno(): sender for sender in senders}
    end_s = time.perf_counter() + seconds
    succeeded, in_flight = 0, len(senders)
    with select.epoll() as poller:
        for sender in senders:
            poller.register(sender.socket, select.EPOLLIN)
            sender.socket.sendall(sender.request)
        while in_flight:
            ready = poller.poll(_TIMEOUT_S)
            if not ready:
                raise BenchmarkError(f"{in_flight} requests had no response in {_TIMEOUT_S} s")
            sending = time.perf_counter() < end_s
            for descriptor, _ in ready:
                sender = by_descriptor[descriptor]
                data = sender.socket.recv(_READ_BYTES)
                if not data:
                    raise BenchmarkError("the broker closed a connection")
                if sender.receive(data):
                    succeeded += 1
                    if sending:
                        sender.socket.sendall(sender.request)
                    else:
                        in_flight -= 1
    return succeeded
