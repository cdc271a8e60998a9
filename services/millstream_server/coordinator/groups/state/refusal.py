"""Errors of the coordinator's handlers, independent of gRPC."""

from millstream_protocol.shortening import shortened


class Refusal(Exception):
    """A request, or one of its offsets, is refused; nothing was changed. ``reason`` is a name from
    ``errors.proto``. Handlers that only Kafka's clients reach also use Kafka's names, for errors
    that are not in that table."""

    def __init__(self, reason: str, message: str) -> None:
        message = shortened(message)
        super().__init__(f"{reason}: {message}")
        self.reason = reason
        self.message = message


class IllegalState(AssertionError):
    """A bug: a change would violate an invariant. Nothing was changed."""
