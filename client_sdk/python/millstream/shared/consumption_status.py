"""The names of the values of ``ConsumptionStatus``, in the SDK and in metrics."""

from millstream.v1 import group_coordinator_service_pb2 as pb

_NAMES: dict[int, str] = {
    number: name.removeprefix("CONSUMPTION_STATUS_").lower()
    for name, number in pb.ConsumptionStatus.items()
    if number
}


def status_name(status: int) -> str:
    """Return a name such as ``keeping_up``, or ``unknown``."""
    return _NAMES.get(status, "unknown")
