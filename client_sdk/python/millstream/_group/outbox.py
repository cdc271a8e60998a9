"""The effects that a group member requests, and the ids of its streams and messages.

This module does no I/O.
"""

from millstream._group.types import CloseStream, OpenStream, Output, SendToGroup
from millstream.v1 import group_coordinator_service_pb2 as pb


class MemberOutbox:
    """Queues a member's effects in order, and numbers its streams and messages."""

    def __init__(self) -> None:
        # Id of the newest stream; messages from older ones are ignored.
        self.stream_id = 0
        self._correlation_id = 0
        self._outputs: list[Output] = []

    def put(self, output: Output) -> None:
        """Queue an effect for the owner to carry out."""
        self._outputs.append(output)

    def take(self) -> list[Output]:
        """Return all effects since the last call."""
        outputs, self._outputs = self._outputs, []
        return outputs

    def open_stream(self) -> None:
        """Open a new stream."""
        self.stream_id += 1
        self._outputs.append(OpenStream(self.stream_id))

    def close_stream(self) -> None:
        """Close the newest stream."""
        self._outputs.append(CloseStream(self.stream_id))

    def send(
        self,
        *,
        join: pb.Join | None = None,
        heartbeat: pb.Heartbeat | None = None,
        commit: pb.SessionCommit | None = None,
        leave: pb.Leave | None = None,
    ) -> int:
        """Send a message on the newest stream; returns its correlation id."""
        self._correlation_id += 1
        request = pb.SessionRequest(
            correlation_id=self._correlation_id,
            join=join,
            heartbeat=heartbeat,
            commit=commit,
            leave=leave,
        )
        self._outputs.append(SendToGroup(self.stream_id, request))
        return self._correlation_id
