"""The error codes of requests about groups, and the log of what clients are not told in words."""

import asyncio

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.shortening import shortened
from millstream_server.kafka.protocol.route import Call

_log = structlog.get_logger()

_CODES = {
    # Members give up after the codes that producers get for these.
    Reason.THROTTLED: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    Reason.UNAVAILABLE: ErrorCode.NOT_COORDINATOR,
}
# Refusals that do not pass by themselves.
_LASTING = frozenset(
    {
        Reason.GROUP_FULL,
        Reason.INCONSISTENT_GROUP_PROTOCOL,
        Reason.INVALID_REQUEST,
        Reason.INVALID_SESSION_TIMEOUT,
        Reason.REQUEST_TOO_LARGE,
        Reason.THROTTLED,
        Reason.UNKNOWN_GROUP,
    }
)
_QUIET_S = 60
_LINES_MAX = 100


def code_for(refusal: ServiceError) -> ErrorCode:
    """The code with which a refusal is answered."""
    return _CODES.get(refusal.reason) or refusal.reason.kafka_code


class RefusalLog:
    """Refused members keep trying, so each reason is told once a minute for a group."""

    def __init__(self) -> None:
        self._told: set[tuple[str, str]] = set()
        self._until_s = 0.0

    def tell(self, refusal: ServiceError, group_id: str, call: Call) -> None:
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
