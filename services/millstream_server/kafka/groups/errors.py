"""The error codes of requests about groups, and the log of what clients are not told in words."""

import structlog

from millstream_server.coordinator.refusal import Refusal
from millstream_server.kafka.protocol.api import Call
from millstream_server.kafka.protocol.errors import code_of
from millstream_server.kafka.protocol.messages.error_codes import ErrorCode
from millstream_server.runtime.shortening import shortened

_log = structlog.get_logger()

_CODES = {
    "ILLEGAL_GENERATION": ErrorCode.ILLEGAL_GENERATION,
    "INCONSISTENT_GROUP_PROTOCOL": ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
    "INVALID_REGULAR_EXPRESSION": ErrorCode.INVALID_REGULAR_EXPRESSION,
    "INVALID_SESSION_TIMEOUT": ErrorCode.INVALID_SESSION_TIMEOUT,
    "REBALANCE_IN_PROGRESS": ErrorCode.REBALANCE_IN_PROGRESS,
    # Members give up after the codes that producers get for these.
    "THROTTLED": ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    "UNAVAILABLE": ErrorCode.NOT_COORDINATOR,
}
# Refusals that do not pass by themselves.
_LASTING = frozenset(
    {
        "GROUP_FULL",
        "INCONSISTENT_GROUP_PROTOCOL",
        "INVALID_REQUEST",
        "INVALID_SESSION_TIMEOUT",
        "REQUEST_TOO_LARGE",
        "THROTTLED",
        "UNKNOWN_GROUP",
    }
)


def code_for(refusal: Refusal) -> ErrorCode:
    """The code with which a refusal is answered."""
    return _CODES.get(refusal.reason) or code_of(refusal.reason)


def log_if_lasting(refusal: Refusal, group_id: str, call: Call) -> None:
    """Say why a member was refused, if somebody has to do something about it."""
    if refusal.reason in _LASTING:
        _log.warning(
            "refused a Kafka client as member of a group",
            reason=refusal.message,
            group=shortened(group_id),
            client_id=shortened(call.client_id),
            host=call.host,
        )
