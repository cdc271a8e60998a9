"""What a call makes of the way in which it ends."""

import grpc
import pytest

from millstream.transport.client_call import ClientCall
from millstream.transport.frames import ErrorCode


class NoChannel:
    """See ``CallChannel``: there is never a connection."""

    def begin(self, call: ClientCall) -> None:
        pass

    def ended(self, call: ClientCall) -> None:
        pass


@pytest.mark.parametrize(
    ("timeout_s", "code"),
    [
        (0, grpc.StatusCode.DEADLINE_EXCEEDED),
        (0.001, grpc.StatusCode.DEADLINE_EXCEEDED),
        (60, grpc.StatusCode.CANCELLED),
    ],
)
async def test_a_stream_cancelled_by_its_server_may_mean_the_deadline(
    timeout_s: float, code: grpc.StatusCode
) -> None:
    """Go's server resets the stream then, and may do so before the client's own timer runs."""
    call = ClientCall(
        NoChannel(),
        b"",
        None,
        None,
        None,
        streams_requests=True,
        timeout_s=timeout_s,
        wait_for_ready=False,
    )
    call.stream_lost(ErrorCode.CANCEL, "the peer reset the stream")
    assert await call.code() is code
