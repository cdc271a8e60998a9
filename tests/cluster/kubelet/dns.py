"""The name server of the played cluster: addresses of pods and Services, and nothing else.

It answers over UDP from a table that changes as pods come and go (RFC 1035 and 3596), as a
cluster's name server does that keeps no answers for its own names.
"""

import asyncio
import struct
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from typing import Any

DOMAIN = "cluster.local"
_HEADER = struct.Struct(">HHHHHH")
_CLASS_IN = 1
# The types A and AAAA, by the length of their addresses.
_TYPES = {4: 1, 16: 28}
_ANSWER, _RECURSION_AVAILABLE, _NO_SUCH_NAME = 0x8400, 0x0080, 3
_TTL_S = 5
# A pointer to the name in the question, which follows the header.
_NAME_OF_QUESTION = 0xC000 | _HEADER.size

# The addresses of a name; None if there is no such name.
Lookup = Callable[[str], Sequence[str] | None]


def answer(request: bytes, lookup: Lookup) -> bytes:
    """The answer to a question. Raises ValueError if it is malformed."""
    try:
        number, flags, questions, *_ = _HEADER.unpack_from(request)
        labels, at = [], _HEADER.size
        while length := request[at]:
            labels.append(request[at + 1 : at + 1 + length].decode("ascii").lower())
            at += 1 + length
        kind, _ = struct.unpack_from(">HH", request, at + 1)
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise ValueError("not a question") from error
    if questions != 1:
        raise ValueError("not one question")
    question = request[_HEADER.size : at + 5]
    addresses = lookup(".".join(labels))
    records = [
        struct.pack(">HHHIH", _NAME_OF_QUESTION, kind, _CLASS_IN, _TTL_S, len(packed)) + packed
        for packed in (ip_address(address).packed for address in addresses or ())
        if kind == _TYPES[len(packed)]
    ]
    code = _NO_SUCH_NAME if addresses is None else 0
    head = _ANSWER | _RECURSION_AVAILABLE | (flags & 0x0100) | code
    return _HEADER.pack(number, head, 1, len(records), 0, 0) + question + b"".join(records)


class _Responder(asyncio.DatagramProtocol):
    def __init__(self, lookup: Lookup) -> None:
        self._lookup = lookup
        self._transport: Any = None

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, addr: Any) -> None:
        try:
            self._transport.sendto(answer(data, self._lookup), addr)
        except ValueError:
            pass  # whoever asked so gets no answer


async def serve_names(address: str, lookup: Lookup) -> asyncio.DatagramTransport:
    """Answer on port 53 of an address until the transport is closed."""
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(
        lambda: _Responder(lookup), local_addr=(address, 53)
    )
    return transport


def resolver_file(address: str, namespace: str) -> str:
    """``/etc/resolv.conf`` of the pods of a namespace."""
    search = f"{namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}"
    return f"search {search}\nnameserver {address}\noptions ndots:5\n"
