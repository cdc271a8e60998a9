"""Executes the writes of one request about topics, in as few changes of the metadata as possible.

Every node handles each change, and groups that subscribe by pattern rebalance after it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice

from google.protobuf.message import Message
from msgspec import Struct

from millstream_metadata.decisions.topic_batches import BATCH_BYTES_MAX
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.kafka.admin.changes import Change, exceeds_quota
from millstream_server.runtime.rpc.account import PARTITIONS
from millstream_server.runtime.rpc.audit import AuditLine

# Limits the time for which a batch occupies the event loop of the controller.
_WRITES_PER_BATCH_MAX = 1_000

_Outcome = pb.ExecuteResponse | ServiceError


class TopicWrite(Struct):
    """The write for one topic of a request."""

    request: pb.ExecuteRequest
    audit_line: AuditLine
    outcome: _Outcome | None = None

    def response(self) -> pb.ExecuteResponse:
        """Return the response to the executed write, or raise its ServiceError."""
        assert self.outcome is not None
        if isinstance(self.outcome, ServiceError):
            raise self.outcome
        return self.outcome


class TopicWrites:
    """Collects writes, and then executes them in order. Each succeeds or fails by itself, and has
    the audit line of its gRPC twin."""

    def __init__(self, change: Change, *, waits_for_quota: bool = False) -> None:
        self._change = change
        self._waits_for_quota = waits_for_quota
        self._pending: deque[TopicWrite] = deque()

    def add(self, grpc_request: Message, build: Callable[[], pb.ExecuteRequest]) -> TopicWrite:
        """Add the write that ``build`` returns. If it raises ServiceError, audit and raise that."""
        line = self._change.audit_line(grpc_request)
        try:
            self._pending.append(TopicWrite(build(), line))
        except ServiceError as error:
            line.end(error)
            raise
        return self._pending[-1]

    async def execute(self) -> None:
        """Give every write its outcome."""
        while self._pending:
            await asyncio.sleep(0)  # thousands of writes may fail without waiting for anything
            if self._waits_for_quota:
                await self._change.caller.account.wait((PARTITIONS,))
            batch = self._next_batch()
            try:
                outcomes = await self._outcomes([write.request for write in batch])
            except BaseException as error:
                for write in batch:
                    write.audit_line.end(error)
                raise
            for outcome in outcomes:
                write = self._pending.popleft()
                write.outcome = outcome
                write.audit_line.end(outcome if isinstance(outcome, ServiceError) else None)

    def _next_batch(self) -> list[TopicWrite]:
        batch, size = [self._pending[0]], self._pending[0].request.ByteSize()
        for write in islice(self._pending, 1, None):
            size += write.request.ByteSize()
            if len(batch) >= _WRITES_PER_BATCH_MAX or size > BATCH_BYTES_MAX:
                break
            batch.append(write)
        return batch

    async def _outcomes(self, requests: Sequence[pb.ExecuteRequest]) -> list[_Outcome]:
        """Return the outcomes of the first writes, of which there is at least one."""
        try:
            if len(requests) == 1:
                return [await self._change.execute(requests[0])]
            batch = pb.ExecuteRequest(topic_batch=pb.TopicBatch(writes=requests))
            response = await self._change.execute(batch)
        except ServiceError as error:
            # The quota may have recovered when the next write has waited for it.
            return [error] * (1 if exceeds_quota(error) else len(requests))
        return [
            ServiceError(Reason(result.reason), result.message)
            if result.reason
            else result.response
            for result in response.topic_batch.results
        ]
