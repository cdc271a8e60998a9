"""The error codes of requests about groups, and the log of what clients are not told in words."""

import asyncio

import structlog

from millstream_protocol.shortening import shortened
from millstream_server.coordinator.groups.state.refusal import Refusal
from millstream_server.kafka.protocol.errors import code_of
from millstream_server.kafka.protocol.messages.error_codes import ErrorCode
from millstream_server.kafka.protocol.route import Call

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
_QUIET_S = 60
_LINES_MAX = 100


def code_for(refusal: Refusal) -> ErrorCode:
    """The code with which a refusal is answered."""
    return _CODES.get(refusal.reason) or code_of(refusal.reason)


class RefusalLog:
    """Refused members keep trying, so each reason is told once a minute for a group."""

    def __init__(self) -> None:
        self._told: set[tuple[str, str]] = set()
        self._until_s = 0.0

    def tell(self, refusal: Refusal, group_id: str, call: Call) -> None:
        """Say why a member was refused, if somebody has to do something about it."""
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._until_s:
            self._told, self._until_s = set(), now_s + _QUIET_S
        line = shortened(group_id), refusal.reason
        if refusal.reason not in _LASTING or line in self._told or len(self._told) >= _LINES_MAX:
            return
        self._told.add(line)
        _log.warning(
            "refused a Kafka client as member of a group",
            reason=refusal.message,
            group=shortened(group_id),
            client_id=shortened(call.client_id),
            host=call.host,
        )
