"""The result of a request handler: records to store, a reply, and pushes to members.

``GroupResultBuilder.emit`` applies each record to the state immediately, with the same ``apply`` as
replay. So a handler sees its own changes, and must do all its checks before it emits the first
record. The reply and the pushes may only be sent after these records and all earlier ones are
stored.
"""

from collections.abc import Sequence
from enum import Enum
from typing import cast

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.state.records import Partitions, Record
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import ShardResult


class AssignmentReason(Enum):
    """Why an assignment changed; see ``AssignmentReason`` in the public proto."""

    MEMBER_JOINED = 1
    MEMBER_LEFT = 2
    MEMBER_FENCED = 3
    SUBSCRIPTION_CHANGED = 4
    TOPICS_CHANGED = 5
    PARTITION_RELEASED = 6
    RECONNECTED = 7
    POLL_INTERVAL_EXCEEDED = 8
    PARTITION_RESET = 9


class GroupChange(Struct, frozen=True):
    """A change that caused a group to rebalance."""

    wall_ms: int
    reason: AssignmentReason
    group_epoch: int
    # The member that joined, changed or left, if a member caused the rebalance.
    member_id: str = ""
    client_id: str = ""
    # The names of the topics that changed, if topics caused the rebalance.
    topics: tuple[str, ...] = ()


class AssignmentPush(Struct, frozen=True):
    """A message with a member's new assignment."""

    member_epoch: int
    partitions: Partitions
    # Assigned to the member once their current owners release them.
    pending: Partitions
    reason: AssignmentReason
    group_epoch: int


class MemberPush(Struct, frozen=True):
    """A message for a member's stream, or the error that ends it."""

    # Number of the member's stream.
    stream: int
    message: AssignmentPush | ServiceError


class GroupResult[T](ShardResult[T, Record], frozen=True):
    """The result of a group handler. Once its records are stored, the reply is sent, followed by
    the pushes. ``scope`` is a group id if both depend only on the members of that group."""

    pushes: Sequence[MemberPush] = ()
    # The (group id, member id) of each classic member whose join or sync this result answers.
    answered_members: Sequence[tuple[str, str]] = ()

    def with_reply[U](self, reply: U) -> "GroupResult[U]":
        """Return the same result with a different reply."""
        return cast("GroupResult[U]", replace(self, reply=reply))


class GroupResultBuilder:
    """Collects the records and pushes of a result."""

    def __init__(self, state: ShardState) -> None:
        self._state = state
        self.records: list[Record] = []
        self.pushes: list[MemberPush] = []
        self.answers: list[tuple[int, object]] = []
        self.answered_members: list[tuple[str, str]] = []

    def emit(self, record: Record) -> None:
        """Apply a record and add it to the result."""
        self._state.apply(record)
        self.records.append(record)

    def push(self, stream: int, message: AssignmentPush | ServiceError) -> None:
        """Send a message on a stream, or close the stream with an error."""
        self.pushes.append(MemberPush(stream, message))

    def answer(self, ticket: int, reply: object) -> None:
        """Respond to a held request. ``reply`` may be a ServiceError."""
        self.answers.append((ticket, reply))

    def result[T](self, reply: T, *, divisible: bool = False, scope: str = "") -> GroupResult[T]:
        """The result with everything collected so far."""
        return GroupResult(
            reply, self.records, divisible, scope, self.answers, self.pushes, self.answered_members
        )
