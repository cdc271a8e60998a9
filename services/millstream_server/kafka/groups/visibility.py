"""Keeps the topics that a caller may not describe out of the descriptions of groups.

A description must look as if those topics did not exist. Otherwise a member could find their names
by subscribing to one regular expression after another.
"""

import struct

from millstream_server.coordinator.groups.state.consumer_protocol import (
    encode_assignment,
    encode_subscription,
)
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation

_FIRST_VERSION_WITH_OWNED_PARTITIONS = 1


def visible_subscription(access: Access, data: bytes) -> bytes:
    """Return a consumer's encoded subscription without hidden topics. The result is empty if the
    data cannot be parsed."""
    if not access.restricted:
        return data
    try:
        reader = _Reader(data)
        names = [reader.name() for _ in range(reader.number("I"))]
        owned = {}
        if reader.version >= _FIRST_VERSION_WITH_OWNED_PARTITIONS:
            reader.take(max(0, reader.number("i")))  # the assignor's user data
            owned = reader.partitions()
    except ValueError:
        return b""
    if all(_is_visible(access, name) for name in (*names, *owned)):
        return data
    return encode_subscription([name for name in names if _is_visible(access, name)])


def visible_assignment(access: Access, data: bytes) -> bytes:
    """Return a consumer's encoded assignment without hidden topics. The result is empty if the
    data cannot be parsed."""
    if not access.restricted:
        return data
    try:
        assigned = _Reader(data).partitions()
    except ValueError:
        return b""
    visible = {name: numbers for name, numbers in assigned.items() if _is_visible(access, name)}
    return data if visible == assigned else encode_assignment(visible)


def _is_visible(access: Access, name: str) -> bool:
    return access.permits(TOPIC, name, Operation.DESCRIBE)


class _Reader:
    """Reads the fields of the consumer protocol in order. Raises ValueError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0
        self.version = self.number("h")

    def take(self, size: int) -> bytes:
        start = self._at
        self._at = self._at + size
        if self._at > len(self._data):
            raise ValueError("the data is truncated")
        return self._data[start : self._at]

    def number(self, code: str) -> int:
        number: int = struct.unpack(f">{code}", self.take(struct.calcsize(f">{code}")))[0]
        return number

    def name(self) -> str:
        return self.take(self.number("H")).decode()

    def partitions(self) -> dict[str, list[int]]:
        return {
            self.name(): [self.number("I") for _ in range(self.number("I"))]
            for _ in range(self.number("I"))
        }
