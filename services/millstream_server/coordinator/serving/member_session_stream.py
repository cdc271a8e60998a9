"""The `Session` stream of one member, which carries its requests, responses and assignments.

The task of the call writes, a second task reads. Messages are handled in order. A commit may have
to wait for a newer image or for the end offset of a log; the messages after it wait too. Otherwise
a heartbeat could release partitions before the commit for them is handled.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import grpc
from msgspec.structs import replace

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.admission import GroupAdmission
from millstream_server.coordinator.groups.handlers.membership import HeartbeatRequest, JoinReply
from millstream_server.coordinator.groups.state.changes import (
    AssignmentPush,
    AssignmentReason,
    GroupResult,
)
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.serving import messages, topic_visibility
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupRuntime, GroupShards
from millstream_server.coordinator.serving.sdk_offsets import prepare_commits
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.runtime.network.addresses import peer_host
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import RequestStream
from millstream_server.runtime.transport.client_tasks import start_subtask


class MemberSessionStream:
    """One open stream. Runs on the event loop."""

    def __init__(
        self,
        number: int,
        caller: Caller,
        shards: GroupShards,
        admission: GroupAdmission,
        end_offsets: EndOffsets,
        config: CoordinatorConfig,
    ) -> None:
        self._number = number
        self._client_host = peer_host(caller.address)
        self._access = caller.access
        self._shards = shards
        self._admission = admission
        self._end_offsets = end_offsets
        self._config = config
        self._shard: GroupRuntime | None = None
        self._group_id = ""
        self._member_id = ""
        self._instance_id = ""
        self._out: deque[pb.SessionResponse] = deque()
        self._unanswered = 0
        self._error: ServiceError | None = None
        # Set when the stream should close after sending ``_out`` and the outstanding responses.
        self._ending = False
        self._wake = asyncio.Event()
        self._has_capacity = asyncio.Event()

    async def run(self, first: pb.SessionRequest, stream: RequestStream) -> None:
        """Serve until either side ends the stream. ``first`` is its first message, which was
        already read. Raises ServiceError if the stream must end with an error."""
        reading = start_subtask(self._read(first, stream))
        try:
            await self._write(stream)
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            self._leave_shard()

    # Called by the shard

    def push(self, message: AssignmentPush) -> None:
        """Send an assignment."""
        assignment = messages.assignment(message, self._shards.topics)
        topic_visibility.hide_in_assignment(assignment, self._access)
        self._send(pb.SessionResponse(assignment=assignment))

    def end(self, error: ServiceError) -> None:
        """End the stream with an error, after sending everything before it."""
        if self._error is None:
            self._error = error
        self._wake.set()

    # Sending

    def _send(self, response: pb.SessionResponse) -> None:
        if len(self._out) >= self._config.stream_unsent_max:
            self._out.clear()
            self.end(ServiceError(Reason.THROTTLED, "the member is not reading its stream"))
            return
        self._out.append(response)
        self._wake.set()

    async def _write(self, stream: RequestStream) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._out:
                await stream.write(self._out.popleft())
            if self._error is not None:
                raise self._error
            if self._ending and not self._unanswered and not self._out:
                return

    def _answering(
        self, correlation_id: int, response: Callable[[Any], pb.SessionResponse]
    ) -> Callable[[Any, ServiceError | None], None]:
        """Returns the callback that sends a handler's reply."""
        self._unanswered += 1

        def done(reply: Any, error: ServiceError | None) -> None:
            self._unanswered -= 1
            self._has_capacity.set()
            if error is not None:
                self.end(error)
                return
            answer = response(reply)
            answer.correlation_id = correlation_id
            self._send(answer)

        return done

    # Receiving

    async def _read(self, request: Any, stream: RequestStream) -> None:
        try:
            while request is not grpc.aio.EOF:
                if await self._handle(request):
                    break
                while self._unanswered >= self._config.stream_unanswered_max:
                    self._has_capacity.clear()
                    await self._has_capacity.wait()
                request = await stream.read()
        except ServiceError as error:
            self.end(error)
        except Exception as bug:  # noqa: BLE001 - the member must get the error, not wait
            self.end(ServiceError(Reason.INTERNAL, f"{type(bug).__name__}: {bug}"))
        self._ending = True
        self._wake.set()

    async def _handle(self, request: pb.SessionRequest) -> bool:
        """Handle a message; returns True if it was the last one."""
        kind = request.WhichOneof("kind")
        if kind == "join":
            self._join(request.correlation_id, request.join)
            return False
        shard = self._shard
        if shard is None:
            raise ServiceError(Reason.INVALID_REQUEST, "kind: the first message must be a join")
        if kind == "heartbeat":
            self._heartbeat(shard, request.correlation_id, request.heartbeat)
        elif kind == "commit":
            await self._commit(shard, request.correlation_id, request.commit)
        elif kind == "leave":
            self._leave(shard, request.correlation_id, request.leave)
            return True
        else:
            raise ServiceError(Reason.INVALID_REQUEST, "kind: not set, or unknown to this version")
        return False

    def _join(self, correlation_id: int, message: pb.Join) -> None:
        if self._shard is not None and message.group_id != self._group_id:
            raise ServiceError(Reason.INVALID_REQUEST, "group_id: a stream belongs to one group")
        topic_visibility.ignore_hidden_names(message.owned, self._access)
        request = self._admission.check_join(
            messages.join_request(message, self._client_host, self._shards.topics)
        )
        request = replace(request, may_see=partial(topic_visibility.may_read, self._access))
        if self._member_id and request.member_id != self._member_id:
            raise ServiceError(Reason.INVALID_REQUEST, "member_id: a stream belongs to one member")
        shard = self._shards.of_group(request.group_id)

        def handler(core: GroupShard, now: Moment) -> GroupResult[JoinReply]:
            shard.streams[self._number] = self
            result = core.membership.join(request, self._number, now)
            self._member_id = result.reply.member_id
            return result

        self._shard = shard
        self._group_id = request.group_id
        self._instance_id = request.metadata.instance_id
        answer = self._answering(
            correlation_id, lambda reply: pb.SessionResponse(joined=messages.joined(reply))
        )
        shard.submit(handler, answer)

    def _heartbeat(self, shard: GroupRuntime, correlation_id: int, message: pb.Heartbeat) -> None:
        self._check_member(message.member_id)
        topic_visibility.ignore_hidden_names(message.owned, self._access)
        request = HeartbeatRequest(
            self._group_id,
            self._member_id,
            message.member_epoch,
            messages.partitions_of(message.owned, self._shards.topics),
            self._admission.check_topics(tuple(message.topics)) if message.topics else None,
            self._admission.check_pattern(message.topic_pattern)
            if message.HasField("topic_pattern")
            else None,
            self._instance_id,
        )
        shard.submit(
            lambda core, now: core.membership.heartbeat(request, self._number, now),
            self._answering(
                correlation_id,
                lambda epoch: pb.SessionResponse(heartbeat_ack=pb.HeartbeatAck(member_epoch=epoch)),
            ),
            essential=True,
        )

    async def _commit(
        self, shard: GroupRuntime, correlation_id: int, message: pb.SessionCommit
    ) -> None:
        self._check_member(message.member_id)
        self._admission.check_offset_count(len(message.offsets))
        await self._shards.catch_up(messages.named_in_commits(message.offsets))
        commits = [messages.offset_commit(entry, self._shards.topics) for entry in message.offsets]
        valid = [commit for commit in commits if isinstance(commit, OffsetCommit)]
        bounds = await prepare_commits(shard, self._end_offsets, self._group_id, valid)
        shard.submit(
            lambda core, now: core.offsets.commit_as_member(
                self._group_id,
                self._member_id,
                message.member_epoch,
                self._instance_id,
                valid,
                bounds,
                stream=self._number,
                now=now,
            ),
            self._answering(
                correlation_id,
                lambda outcomes: pb.SessionResponse(
                    commit_result=pb.SessionCommitResult(
                        results=messages.commit_results(message.offsets, commits, outcomes)
                    )
                ),
            ),
        )

    def _leave(self, shard: GroupRuntime, correlation_id: int, message: pb.Leave) -> None:
        self._check_member(message.member_id)
        overdue = message.poll_interval_exceeded
        shard.submit(
            lambda core, now: core.membership.leave(
                self._group_id,
                self._member_id,
                temporary=message.temporary,
                instance_id=self._instance_id,
                stream=self._number,
                now=now,
                reason=AssignmentReason.POLL_INTERVAL_EXCEEDED
                if overdue
                else AssignmentReason.MEMBER_LEFT,
            ),
            self._answering(correlation_id, lambda _: pb.SessionResponse(left=pb.Left())),
        )

    def _check_member(self, member_id: str) -> None:
        if member_id != self._member_id:
            raise ServiceError(Reason.UNKNOWN_MEMBER, "member_id: not the member of this stream")

    def _leave_shard(self) -> None:
        shard = self._shard
        if shard is None:
            return
        shard.streams.pop(self._number, None)
        if self._member_id:
            shard.core.membership.stream_broken(self._group_id, self._member_id, self._number)
