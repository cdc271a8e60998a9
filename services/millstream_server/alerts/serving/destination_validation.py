"""Checks a destination with the row of its kind. No I/O. No error quotes a secret."""

from millstream_metadata.catalog import StoredDestination
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from millstream_server.alerts.evaluator.notifications import destination_of
from millstream_server.catalog.names import invalid


def check_destination(stored: StoredDestination) -> None:
    """Raise ServiceError INVALID_REQUEST."""
    destination = destination_of(stored)
    kind = DESTINATION_KINDS[destination.kind]
    for other in DESTINATION_KINDS.values():
        for setting in other.settings:
            if getattr(destination, setting) and setting not in kind.settings:
                noun = setting.replace("_", " ")
                raise invalid(f"the kind {kind.name} has no {noun}; the kind {other.name} has")
    try:
        kind.check(destination)
    except ValueError as error:
        raise invalid(str(error)) from None
