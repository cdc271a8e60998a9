"""Encodes Kafka requests directly, which takes much less CPU than a client library."""

import struct


def encode_string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def encode_request(key: int, version: int, body: bytes) -> bytes:
    data = struct.pack(">hhi", key, version, 1) + encode_string("overload") + body
    return struct.pack(">i", len(data)) + data


def encode_partition(topic: str, number: int) -> bytes:
    return struct.pack(">i", 1) + encode_string(topic) + struct.pack(">ii", 1, number)
