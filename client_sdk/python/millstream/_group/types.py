"""The states of a group member, the events that change them, and the effects that it requests."""

from dataclasses import dataclass
from enum import Enum

from millstream._client.offsets import TopicPartition
from millstream._errors import MillstreamError
from millstream.v1 import group_coordinator_service_pb2 as pb

# Partitions, each with the id of its topic: a topic that is deleted and created again has a new id.
Owned = dict[TopicPartition, bytes]


class GroupState(Enum):
    """The state of the member."""

    IDLE = "idle"
    FINDING_COORDINATOR = "seeking"
    JOINING = "joining"
    JOINED = "joined"
    LEAVING = "leaving"
    POLL_TIMED_OUT = "away"
    FAILED = "failed"


class GroupEvent(Enum):
    """An event that changes the member's state."""

    SUBSCRIBED = "subscribed"
    FOUND = "found"
    ANSWERED = "answered"
    BROKEN = "broken"
    LEFT = "left"
    POLL_TIMED_OUT = "silent"
    POLLED = "polled"
    REFUSED = "refused"
    UNSUBSCRIBED = "unsubscribed"


_S, _E = GroupState, GroupEvent
TRANSITIONS: dict[tuple[GroupState, GroupEvent], GroupState] = {
    (_S.IDLE, _E.SUBSCRIBED): _S.FINDING_COORDINATOR,
    (_S.FINDING_COORDINATOR, _E.FOUND): _S.JOINING,
    (_S.FINDING_COORDINATOR, _E.BROKEN): _S.FINDING_COORDINATOR,
    (_S.FINDING_COORDINATOR, _E.POLL_TIMED_OUT): _S.POLL_TIMED_OUT,
    (_S.FINDING_COORDINATOR, _E.REFUSED): _S.FAILED,
    (_S.FINDING_COORDINATOR, _E.UNSUBSCRIBED): _S.IDLE,
    (_S.JOINING, _E.ANSWERED): _S.JOINED,
    (_S.JOINING, _E.BROKEN): _S.FINDING_COORDINATOR,
    (_S.JOINING, _E.POLL_TIMED_OUT): _S.POLL_TIMED_OUT,
    (_S.JOINING, _E.REFUSED): _S.FAILED,
    (_S.JOINING, _E.UNSUBSCRIBED): _S.LEAVING,
    (_S.JOINED, _E.BROKEN): _S.FINDING_COORDINATOR,
    (_S.JOINED, _E.POLL_TIMED_OUT): _S.POLL_TIMED_OUT,
    (_S.JOINED, _E.REFUSED): _S.FAILED,
    (_S.JOINED, _E.UNSUBSCRIBED): _S.LEAVING,
    (_S.LEAVING, _E.LEFT): _S.IDLE,
    (_S.LEAVING, _E.BROKEN): _S.IDLE,
    (_S.POLL_TIMED_OUT, _E.POLLED): _S.FINDING_COORDINATOR,
    (_S.POLL_TIMED_OUT, _E.UNSUBSCRIBED): _S.IDLE,
    (_S.FAILED, _E.UNSUBSCRIBED): _S.IDLE,
}


# Errors after which the member must join again with a new id.
REJOIN_CODES = frozenset({"UNKNOWN_MEMBER", "FENCED_MEMBER_EPOCH"})
# Errors that a retry cannot fix.
FATAL_CODES = frozenset(
    {
        "FENCED_INSTANCE",
        "GROUP_FULL",
        "INVALID_GROUP_ID",
        "UNSUPPORTED_ASSIGNOR",
        "UNSUPPORTED",
        "INVALID_REQUEST",
    }
)


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """The configuration of a member."""

    group_id: str
    # The id of a static member, or empty for a dynamic member (group.instance.id).
    instance_id: str = ""
    client_id: str = ""
    rack: str = ""
    # "uniform" or "range", or empty for the coordinator's default.
    assignor: str = ""
    # How long the session lasts without a heartbeat (session.timeout.ms). With 0, the coordinator
    # decides.
    session_timeout_ms: int = 45_000
    # The maximum time between heartbeats (heartbeat.interval.ms). With 0, the coordinator decides.
    heartbeat_interval_ms: int = 3_000
    # The maximum time between polls, and for releasing a revoked partition (max.poll.interval.ms).
    poll_interval_ms_max: int = 300_000
    # The delay before the first retry, which doubles with each failure (retry.backoff.ms).
    backoff_ms: int = 100


@dataclass(frozen=True, slots=True)
class FindCoordinator:
    """Look up the coordinator; then call ``found`` or ``not_found``."""


@dataclass(frozen=True, slots=True)
class OpenStream:
    """Open a ``Session`` stream to the coordinator."""

    stream_id: int


@dataclass(frozen=True, slots=True)
class SendToGroup:
    """Send a message on the open stream."""

    stream_id: int
    request: pb.SessionRequest


@dataclass(frozen=True, slots=True)
class CloseStream:
    """Close the stream after sending all earlier messages."""

    stream_id: int


@dataclass(frozen=True, slots=True)
class Assigned:
    """These partitions were assigned to the member."""

    partitions: Owned


@dataclass(frozen=True, slots=True)
class RevocationBegun:
    """Stop delivering these partitions, let the application finish, commit, call ``released``."""

    partitions: Owned


@dataclass(frozen=True, slots=True)
class Lost:
    """Other members may already own these partitions. Stop delivering them, and do not commit."""

    partitions: Owned
    error: MillstreamError


@dataclass(frozen=True, slots=True)
class MemberFailed:
    """The member cannot continue."""

    error: MillstreamError


@dataclass(frozen=True, slots=True)
class Denied:
    """The member lacks a permission or valid credentials. It keeps trying."""

    error: MillstreamError


Output = (
    FindCoordinator
    | OpenStream
    | SendToGroup
    | CloseStream
    | Assigned
    | RevocationBegun
    | Lost
    | MemberFailed
    | Denied
)
