"""The network operations that the consumer's core requests and its driver carries out."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from millstream._errors import MillstreamError
from millstream.shared.rpc_method import Method
from millstream.v1 import broker_service_pb2, group_coordinator_service_pb2

# Called with (response, error, monotonic milliseconds). Exactly one of the first two is None.
Answered = Callable[[Any, MillstreamError | None, int], None]


@dataclass(frozen=True, slots=True)
class OpenFetch:
    """Open a fetch stream; events on it are reported with this id."""

    stream_id: int
    address: str


@dataclass(frozen=True, slots=True)
class SendFetch:
    """Send on a fetch stream."""

    stream_id: int
    request: broker_service_pb2.FetchRequest


@dataclass(frozen=True, slots=True)
class CloseFetch:
    """Close a fetch stream."""

    stream_id: int


@dataclass(frozen=True, slots=True)
class OpenGroup:
    """Open a session stream to the group's coordinator."""

    stream_id: int


@dataclass(frozen=True, slots=True)
class SendGroup:
    """Send on a session stream."""

    stream_id: int
    request: group_coordinator_service_pb2.SessionRequest


@dataclass(frozen=True, slots=True)
class CloseGroup:
    """Close a session stream after sending all earlier messages."""

    stream_id: int


@dataclass(frozen=True, slots=True)
class LookUpCoordinator:
    """Look up the group's coordinator, without the cache, within ``timeout_ms``."""

    timeout_ms: int


@dataclass(frozen=True, slots=True)
class UnaryCall:
    """Make a unary call within ``timeout_ms``, including the client's retries."""

    method: Method[Any, Any]
    request: Any
    # If true, the call goes to the group's coordinator, and otherwise to any broker.
    to_group: bool
    timeout_ms: int
    answered: Answered


@dataclass(frozen=True, slots=True)
class UseTopic:
    """Watch a topic."""

    topic: str


Effect = (
    OpenFetch
    | SendFetch
    | CloseFetch
    | OpenGroup
    | SendGroup
    | CloseGroup
    | LookUpCoordinator
    | UnaryCall
    | UseTopic
)
