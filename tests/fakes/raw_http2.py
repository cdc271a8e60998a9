"""An HTTP/2 client that sends arbitrary frames to a test's own server."""

import asyncio

from millstream.transport.frames import (
    DATA,
    END_HEADERS,
    GOAWAY,
    HEAD_BYTES,
    HEADERS,
    PREFACE,
    RST_STREAM,
    frame,
    read_goaway,
    settings_frame,
)
from millstream.transport.header_fields import encode_fields

REQUEST = encode_fields(
    [
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", b"/test.Service/Mirror"),
        (b":authority", b"localhost"),
        (b"te", b"trailers"),
        (b"content-type", b"application/grpc"),
    ]
)


class RawClient:
    """Use as an asynchronous context manager."""

    def __init__(self, port: int) -> None:
        self._port = port

    async def __aenter__(self) -> "RawClient":
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", self._port)
        return self

    async def __aexit__(self, *_: object) -> None:
        self.writer.close()

    def greet(self) -> None:
        self.writer.write(PREFACE + settings_frame({}))

    def begin(self, stream_id: int, block: bytes = REQUEST) -> None:
        self.writer.write(frame(HEADERS, END_HEADERS, stream_id, block))

    async def next_frame(self, kind: int | None = None) -> tuple[int, int, int, bytes]:
        """Return the kind, flags, stream id and payload of the next frame, or of the next one of
        this kind."""
        while True:
            head = await self.reader.readexactly(HEAD_BYTES)
            payload = await self.reader.readexactly(int.from_bytes(head[:3], "big"))
            if kind in (None, head[3]):
                return head[3], head[4], int.from_bytes(head[5:], "big"), payload

    async def frames(self) -> list[tuple[int, int, int, bytes]]:
        """Read all frames until the server closes the connection."""
        found = []
        while True:
            try:
                found.append(await self.next_frame())
            except asyncio.IncompleteReadError, ConnectionError:
                return found

    async def goaway(self) -> tuple[int, str]:
        """Return the code and message of the GOAWAY with which the server closed the connection."""
        frames = [payload for kind, _, _, payload in await self.frames() if kind == GOAWAY]
        _, code, message = read_goaway(frames[-1])
        return code, message


__all__ = ["DATA", "REQUEST", "RST_STREAM", "RawClient"]
