"""The rules for transactional ids that coordinators and their callers share."""

from millstream_protocol.errors import Reason, ServiceError

# The longest string of Kafka's protocol.
_ID_BYTES_MAX = 32_767


def check_transactional_id(transactional_id: str) -> None:
    """Raises ServiceError INVALID_REQUEST."""
    size = len(transactional_id.encode())
    if not 0 < size <= _ID_BYTES_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"transactional_id is {size} bytes long, but must be 1 to {_ID_BYTES_MAX}",
        )


def unknown_id(transactional_id: str, *, from_producer: bool) -> ServiceError:
    """The error for a transactional id that no coordinator knows."""
    return ServiceError(
        Reason.INVALID_PRODUCER_ID_MAPPING if from_producer else Reason.UNKNOWN_TRANSACTIONAL_ID,
        f"the transactional id {transactional_id!r} has never been used, or has expired",
    )
