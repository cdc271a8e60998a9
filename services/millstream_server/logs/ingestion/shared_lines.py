"""Joins the lines of several requests, and divides the outcome among them. Does no I/O."""

from collections.abc import Hashable, Sequence
from itertools import pairwise

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import RejectedRecordsError, rejected_indexes
from millstream_server.logs.ingestion.partition_lines import PartitionLines
from millstream_server.runtime.rpc.callers import Caller

#: True if the lines are stored, False if the request must publish them alone, or its error.
Outcome = bool | ServiceError

# The publisher has already waited for a leader, and would wait as long again for each request.
_NO_LEADER = frozenset({Reason.LEADER_NOT_AVAILABLE, Reason.NOT_LEADER})


def rights_of(caller: Caller) -> Hashable:
    """Return everything by which a leader judges a forwarded batch. Only callers that agree in this
    share a batch, so the leader's decision for one of them is right for all."""
    host = caller.host if caller.access.restricted else ""
    return caller.principal, caller.groups, caller.listener.name, host, caller.has_checked_lines


class SharedLines:
    """The lines of one batch, in the order of their requests."""

    def __init__(self) -> None:
        self.lines = PartitionLines()
        self.size_bytes = 0
        # The index of each request's first line, and the number of all lines.
        self._bounds = [0]

    def add(self, lines: PartitionLines, size_bytes: int) -> None:
        """Copy the lines of a further request."""
        self.lines.extend(lines)
        self.size_bytes += size_bytes
        self._bounds.append(len(self.lines.values))

    def outcomes(self, error: ServiceError | None) -> list[Outcome]:
        """Return the outcome of each request, given the error of the batch."""
        parts = [range(begin, end) for begin, end in pairwise(self._bounds)]
        if error is None:
            return [True] * len(parts)
        if len(parts) == 1:
            return [error]
        if error.indeterminate or error.reason in _NO_LEADER:
            return [_copy_of(error) for _ in parts]
        # Nothing was stored, and any one of the requests may be the cause.
        rejected = rejected_indexes(error)
        return [_own_rejection(error, rejected, part) or False for part in parts]


def _own_rejection(
    error: ServiceError, rejected: Sequence[int], part: range
) -> ServiceError | None:
    """Return a request's error if it has all rejected lines. Otherwise the message may describe the
    line of another request."""
    if rejected and rejected[0] in part and rejected[-1] in part:
        return RejectedRecordsError(error.message, [index - part.start for index in rejected])
    return None


def _copy_of(error: ServiceError) -> ServiceError:
    """An exception that several tasks raise would collect the tracebacks of all."""
    return ServiceError(
        error.reason,
        error.message,
        error.metadata,
        indeterminate=error.indeterminate,
        retry_after_ms=error.retry_after_ms,
    )
