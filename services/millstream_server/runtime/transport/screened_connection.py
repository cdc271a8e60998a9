"""An HTTP/2 connection of a server that requires a login: see ``pending_logins``."""

import asyncio
from collections.abc import Iterable
from typing import Any, cast

import grpc

from millstream.transport.frames import MAX_CONCURRENT_STREAMS, ErrorCode, settings_frame
from millstream.transport.header_fields import (
    FEWER_GROUPS,
    HEADER_LIST_BYTES_MAX,
    Fields,
    list_bytes,
)
from millstream.transport.stream import Stream
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.pending_logins import (
    CLOSED,
    STALLED,
    AnonymousRequest,
    PendingLogin,
    PendingLogins,
)
from millstream_server.runtime.transport.server_connection import (
    GRPC_TYPE,
    ServerConnection,
    checked_fields,
)

# The concurrent streams before the login. The client queues further calls.
_STREAMS_MAX = 8
# A client that has not received the server's settings yet assumes a limit of 100 streams.
_ABANDONED_MAX = 128
# Large files can be downloaded without a login. A connection buffers about twice this much of them.
_WRITE_BYTES = 16 * 1024
# The frames that a client may send in a row while its socket is full. On a slow network, a
# browser fills the socket with one file, and requests the next ones meanwhile.
_STALLED_FRAMES_MAX = 24


class ScreenedConnection(ServerConnection):
    """Screens each request until one has valid credentials, and is then an ordinary connection.

    The flow-control windows have their usual sizes. The client cannot fill them, because its input
    is not read during a screening, and at most one small message is kept for each of its streams.
    """

    def __init__(self, pending_logins: PendingLogins, *arguments: Any) -> None:
        """For the other arguments, see ``ServerConnection``."""
        super().__init__(*arguments)
        self._pending_logins = pending_logins
        # None after the login.
        self._pending_login: PendingLogin | None = None
        self._screening: asyncio.Task[None] | None = None
        self._usual_abandoned_max = self._abandoned_max
        self._stalled_frames = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Count the connection as a pending login, and apply the limits for such connections."""
        self._pending_login = self._pending_logins.add(self, cast("asyncio.Transport", transport))
        super().connection_made(transport)
        if self._pending_login is not None:
            self._abandoned_max = _ABANDONED_MAX
            self._limit_writes(_WRITE_BYTES, _WRITE_BYTES)
            self._read_scheduler.parse, self._read_scheduler.always_limits_reads = (
                self._parse_frame,
                True,
            )

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop counting a pending login, because its socket has closed."""
        super().connection_lost(exc)
        if self._pending_login is not None:
            self._pending_login.forget()
            self.transport = self._read_scheduler.transport = CLOSED

    def _greeting(self) -> bytes:
        return self._settings(self._streams_max if self._pending_login is None else _STREAMS_MAX)

    def _log_in(self) -> None:
        self._pending_login, self._abandoned_max = None, self._usual_abandoned_max
        self._read_scheduler.parse, self._read_scheduler.always_limits_reads = self._parse, False
        self._reset_write_limits()
        self.outbox.control(settings_frame({MAX_CONCURRENT_STREAMS: self._streams_max}))

    def _parse_frame(self, view: memoryview, frames_max: int) -> bytes:
        """Parse a single frame, so that parsing can stop right after the headers of a request."""
        is_stalled = self._pending_login is not None and self._pending_login.is_stalled()
        self._stalled_frames = self._stalled_frames + 1 if is_stalled else 0
        if self._stalled_frames > _STALLED_FRAMES_MAX:
            self.close(ErrorCode.ENHANCE_YOUR_CALM, STALLED)
        return self._parse(view, 1)

    def _accept(
        self,
        stream_id: int,
        fields: Fields,
        end_stream: bool,
        anonymous: AnonymousRequest | None = None,
    ) -> None:
        if self._pending_login is None or anonymous is not None:
            super()._accept(stream_id, fields, end_stream, anonymous)
            return
        found = checked_fields(stream_id, fields)
        method, path = found[b":method"], found[b":path"]
        if list_bytes(fields) <= HEADER_LIST_BYTES_MAX:
            self._read_scheduler.hold()
            work = self._screen(self._pending_login, stream_id, method, path, fields, end_stream)
            self._screening = start_client_task(self._share, work)
            self._screening.add_done_callback(self._screened)
        elif GRPC_TYPE.match(found.get(b"content-type", b"")):
            details = f"the metadata exceeds {HEADER_LIST_BYTES_MAX} bytes; {FEWER_GROUPS}"
            self._refuse(stream_id, path, grpc.StatusCode.RESOURCE_EXHAUSTED, details, end_stream)
        else:
            self._respond_with_headers(stream_id, [(b":status", b"431")], end_stream)

    async def _screen(
        self,
        pending_login: PendingLogin,
        stream_id: int,
        method: bytes,
        path: bytes,
        fields: Fields,
        end_stream: bool,
    ) -> None:
        anonymous = await pending_login.screen(method, path, fields)
        if anonymous is None:
            self._log_in()
            self._accept(stream_id, fields, end_stream)
        elif len(self.streams) < _STREAMS_MAX:
            self._accept(stream_id, anonymous.fields, end_stream, anonymous)
        elif anonymous.bytes_max:
            self.reset(stream_id, ErrorCode.REFUSED_STREAM)
        else:
            await self._respond_at_once(stream_id, anonymous, end_stream)

    async def _respond_at_once(
        self, stream_id: int, anonymous: AnonymousRequest, end_stream: bool
    ) -> None:
        """Serve a request beyond the limit on streams without waiting for its body. Its client may
        not know the limit yet, and must still learn that its credentials are wrong."""
        earlier = set(self.tasks())
        self._accept(stream_id, anonymous.fields, True, anonymous)
        if started := set(self.tasks()) - earlier:
            await asyncio.wait(started)
        self._flush()
        if (unsent := self.streams.pop(stream_id, None)) is not None:
            unsent.close()
            self.reset(stream_id, ErrorCode.REFUSED_STREAM)
        elif not end_stream:
            self.reset(stream_id, ErrorCode.NO_ERROR)

    def _screened(self, task: asyncio.Task[None]) -> None:
        self._screening = None
        if task.cancelled():
            return
        if task.exception() is not None:
            self.close(ErrorCode.INTERNAL_ERROR, "the server failed to check the credentials")
            task.result()  # the event loop logs the exception
        self._read_scheduler.release()
        self._stream_closed()

    def _end_stream(self, stream: Stream, frames: bytes) -> None:
        if self._pending_login is None:
            super()._end_stream(stream, frames)
        else:  # without a timer, which would keep each finished stream in memory
            stream.finish(frames)

    def _stream_closed(self) -> None:
        if self._screening is None:
            super()._stream_closed()

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """Return the tasks of the running handlers, and that of a login in progress."""
        return [*super().tasks(), *filter(None, [self._screening])]

    def _lost(self, reason: str) -> None:
        if self._screening is not None:
            self._screening.cancel()
        super()._lost(reason)
