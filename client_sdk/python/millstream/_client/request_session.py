"""Makes the metadata writes of a client idempotent."""

import itertools
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from google.protobuf.message import Message

from millstream._client import methods
from millstream._client.cluster import ClusterChange
from millstream._errors import UnknownSessionError
from millstream.shared.rpc_method import Method
from millstream.v1 import metadata_service_pb2 as metadata

#: Sends a request to any broker.
Call = Callable[[Method[Any, Any], Any], Awaitable[Any]]


@dataclass(slots=True)
class RequestSession:
    """Numbers metadata writes, so that each takes effect only once, even if it is retried."""

    session_id: int = 0
    sequences: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def on_cluster_change(self, change: ClusterChange) -> None:
        """Drop the session after a restore, which may issue its id to another client.

        The cluster would otherwise return that client's stored responses to this client's writes.
        """
        if change.restored:
            self.session_id = 0

    async def write[Q: Message, R: Message](
        self, call: Call, method: Method[Q, R], build: Callable[[metadata.RequestId], Q]
    ) -> R:
        """Send a metadata write with a new request id. Open the session if there is none."""
        for _ in range(2):
            if not self.session_id:
                opened = await call(
                    methods.OPEN_REQUEST_SESSION, metadata.OpenRequestSessionRequest()
                )
                self.session_id = opened.session_id
                self.sequences = itertools.count(1)
            request_id = metadata.RequestId(
                session_id=self.session_id, sequence=next(self.sequences)
            )
            try:
                response: R = await call(method, build(request_id))
                return response
            except UnknownSessionError:
                # The session has expired or was lost in a restore. The request was not executed.
                self.session_id = 0
        raise UnknownSessionError("the request session expired twice in a row")
