"""How a route takes the denied entries out of a request, and reports them in its response.

Kafka reports a denial per topic, partition, group or resource, and serves the rest of the request.
This module does no I/O.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.runtime.rpc.access import TOPIC, ResourceType


class Denial(NamedTuple):
    """The error for a resource that a request may not use."""

    code: ErrorCode
    message: str

    def put_into(self, result: Any) -> Any:
        """Set the error code of a result, and its message if it has one. Return the result."""
        result.error_code = self.code
        if hasattr(result, "error_message"):
            result.error_message = self.message
        return result


Key = tuple[ResourceType, str | bytes | None]
#: Adds denied entries to a response.
Amendment = Callable[[Any], None]


class Screening(Struct):
    """The denied resources of one request, in the order of the route's ``resources``."""

    version: int
    denied: Mapping[Key, Denial]
    amendments: list[Amendment] = []

    @property
    def first(self) -> Denial:
        """The denial of the first denied resource."""
        return next(iter(self.denied.values()))

    def split(
        self, entries: Iterable[Any], key: Callable[[Any], Key]
    ) -> tuple[list[Any], list[tuple[Any, Denial]]]:
        """Return the allowed entries, and the other entries with their denials."""
        allowed = []
        denied = []
        for entry in entries:
            if (denial := self.denied.get(key(entry))) is None:
                allowed.append(entry)
            else:
                denied.append((entry, denial))
        return allowed, denied

    def add(self, field: str, results: Sequence[Any]) -> None:
        """Append results to a list of the handler's response."""
        self.amendments.append(
            lambda response: setattr(response, field, [*getattr(response, field), *results])
        )


#: Called if a request has a denied resource. Returns the whole response, or returns None after it
#: has removed the denied entries from the request. The handler then serves the rest.
Denials = Callable[[Any, Screening], Any]
#: Builds the result for a denied entry of a request.
Result = Callable[[Any, Denial], Any]


def nothing_to_deny(request: Any, screening: Screening) -> Any:
    """The ``Denials`` of a route whose requests name no resource."""
    raise AssertionError("a request without resources was denied")


def whole(response: Callable[[], Any]) -> Denials:
    """Reject the request with the top-level error code of its response."""
    return lambda request, screening: screening.first.put_into(response())


def topic_named(entry: Any) -> Key:
    """Return the topic in the ``name`` field of an entry."""
    return TOPIC, entry.name


def entries(
    asked: str, answered: str, result: Result, key: Callable[[Any], Key] = topic_named
) -> Denials:
    """Move denied entries from the request's list ``asked`` to the response's list ``answered``."""

    def screen(request: Any, screening: Screening) -> None:
        allowed, denied = screening.split(getattr(request, asked), key)
        setattr(request, asked, allowed)
        screening.add(answered, [result(*entry) for entry in denied])

    return screen


def named(result: Callable[..., Any]) -> Result:
    """The result for an entry that has a ``name`` and an error code of its own."""
    return lambda entry, denial: denial.put_into(result(name=entry.name))


def partitioned(topic: Callable[..., Any], partition: Callable[..., Any]) -> Result:
    """The result for a topic with a ``name`` and ``partitions``, which all get the error."""
    return lambda entry, denial: topic(
        name=entry.name,
        partitions=[
            denial.put_into(partition(partition_index=requested.partition_index))
            for requested in entry.partitions
        ],
    )


def every_entry(
    asked: str, response: Callable[..., Any], answered: str, result: Callable[[], Any]
) -> Denials:
    """Reject the request with one result for each entry of its list ``asked``."""
    return lambda request, screening: response(
        **{answered: [screening.first.put_into(result()) for _ in getattr(request, asked)]}
    )
