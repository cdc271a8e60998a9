"""How a call ends for its connection."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

from millstream.transport.frames import ErrorCode
from millstream_server.runtime.transport.server_call import ServerCall
from millstream_server.runtime.transport.time_budget import TimeBudget


class Calls:
    """See ``CallConnection``: remembers which calls have ended."""

    peer = ""
    auth_context: Mapping[str, Iterable[bytes]] = {}

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop = asyncio.get_running_loop()
        self.ended: list[ServerCall] = []

    def call_ended(self, call: ServerCall) -> None:
        self.ended.append(call)


async def test_a_call_that_is_cancelled_before_it_runs_is_forgotten() -> None:
    """A client may begin a call and cancel it in one packet."""

    async def find(method: str, metadata: Any) -> None:
        raise AssertionError("the call was cancelled")

    connection = Calls()
    call = ServerCall(connection, "/test.Service/Any", [], None)
    call.start(find, TimeBudget().new_share(), 0.0)
    call.stream_lost(ErrorCode.CANCEL, "the peer reset the stream")
    assert call.task is not None
    await asyncio.wait([call.task])
    await asyncio.sleep(0)
    assert connection.ended == [call]
