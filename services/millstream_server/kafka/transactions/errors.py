"""Maps the errors of transactions to the codes that Kafka's producers and admin clients handle."""

import structlog

from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode

_log = structlog.get_logger()

_RETRIED = {
    Reason.CONCURRENT_TRANSACTIONS: ErrorCode.CONCURRENT_TRANSACTIONS,
    Reason.COORDINATOR_LOADING: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    Reason.THROTTLED: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    Reason.NOT_COORDINATOR: ErrorCode.NOT_COORDINATOR,
}


def may_retry(error: ServiceError) -> bool:
    """Return True if the client must send the request again, because the error is temporary or
    the outcome is unknown."""
    return error.indeterminate or error.reason.retry != RETRY_ADVICE_NEVER


def code_for(error: ServiceError, *, knows_producer_fenced: bool = True) -> ErrorCode:
    """Return the error code for a request that a client sends to a transaction coordinator.

    Clients retry these requests after only a few codes, and report most others to the application
    as a definite failure.
    """
    if error.reason is Reason.INTERNAL:
        _log.error("a transaction request of a Kafka client failed", reason=error.message)
    if may_retry(error):
        return _RETRIED.get(error.reason, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    if error.reason is Reason.PRODUCER_FENCED and not knows_producer_fenced:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return error.reason.kafka_code
