"""The audit log: one line for each administrative call that changes something, even if it fails.

Routine calls of applications are not audited. Nor are forwarded calls, because the node that the
client called has logged them. The row of a call says whether it is audited: see ``MethodRow``.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from types import TracebackType
from typing import Any, Self

import structlog
from msgspec import Struct

from millstream.shared.wording import shortened
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.access import Resources, ResourceType
from millstream_server.runtime.rpc.callers import Caller

_log = structlog.get_logger("audit")
#: Returns the name of the topic with an id, or the id in hex if the topic is unknown.
Names = Callable[[bytes], str]

# After these errors the client retries, possibly on another node. Only the retry is logged.
_RETRIED = frozenset({Reason.NOT_COORDINATOR, Reason.COORDINATOR_LOADING})
_ENTRIES_MAX = 100
_TEXT_MAX = 300


def clipped(text: str) -> str:
    """Shorten a text, because a client may send megabytes in place of a name."""
    return shortened(text, _TEXT_MAX)


def listed(entries: Iterable[str]) -> list[str]:
    """Return the first entries, followed by the number of omitted entries."""
    named = list(entries)
    more = [f"and {len(named) - _ENTRIES_MAX} more"] if len(named) > _ENTRIES_MAX else []
    return [*map(clipped, named[:_ENTRIES_MAX]), *more]


def position_text(position: Any) -> str:
    """Describe a ``millstream.v1.Position``, such as ``earliest`` or ``offset 5``."""
    kind: str = position.WhichOneof("kind") or "no position"
    value = getattr(position, kind, True)
    return kind if value is True else f"{kind} {value}"


def _is_dry_run(request: Any) -> bool:
    return bool(getattr(request, "validate_only", False) or getattr(request, "dry_run", False))


def _message_of(result: Any) -> str:
    return str(result.error_message if hasattr(result, "error_message") else result.message)


class Audit(Struct, frozen=True):
    """The fields that the audit line of a method takes from its request."""

    #: The line names the call's first resource of this type, under a key such as ``topic``.
    subject: ResourceType | None = None
    #: Returns the other fields.
    details: Callable[[Any, Names], dict[str, Any]] = lambda request, names: {}
    #: False if a request with ``validate_only`` or ``dry_run`` has no line.
    logs_dry_runs: bool = True
    #: Returns True for a response which shows that the call has changed nothing, and needs no line.
    is_routine: Callable[[Any], bool] = lambda response: False

    def applies_to(self, request: Any) -> bool:
        """Return True if a request gets a line."""
        return self.logs_dry_runs or not _is_dry_run(request)

    def fields(self, request: Any, resources: Resources, names: Names) -> dict[str, Any]:
        """Return the fields for a request."""

        def topic_name(topic_id: bytes) -> str:
            return clipped(names(topic_id))

        fields: dict[str, Any] = {"dry_run": _is_dry_run(request)}
        if self.subject is not None:
            name = next(
                resource.name or ""
                for resource in resources(request)
                if resource.type is self.subject
            )
            fields[self.subject.value] = (
                topic_name(name) if isinstance(name, bytes) else clipped(name)
            )
        return fields | self.details(request, topic_name)


class AuditLine:
    """The line of one call, which is written at the end of a ``with`` block around its handler.

    Create it before the handler runs, because the id of a deleted topic no longer has a name. Set
    ``response`` in the block, so that the line reports the partitions that failed.
    """

    def __init__(self, action: str, caller: Caller, fields: dict[str, Any], names: Names) -> None:
        self.response: object = None
        #: Set this in the block to omit the line of a successful call.
        self.is_routine = False
        self._action = action
        self._caller = caller
        self._fields = {"dry_run": False, **fields}
        self._names = names

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.end(error)

    def end(self, error: BaseException | None) -> None:
        """Write the line of a call that has raised this error, or has succeeded."""
        if error is None:
            if not self.is_routine:
                self._completed(getattr(self.response, "results", ()))
        elif isinstance(error, ServiceError):
            self.failed(error)
        elif isinstance(error, asyncio.CancelledError):
            self._write("unknown", "the client cancelled before the response")
        elif isinstance(error, Exception):
            self.failed(ServiceError(Reason.INTERNAL, repr(error)))

    def add(self, fields: Mapping[str, Any]) -> None:
        """Add fields to the line."""
        self._fields.update(fields)

    def failed(self, error: ServiceError) -> None:
        """Write the line of a call that failed as a whole."""
        if error.reason not in _RETRIED:
            self._write("unknown" if error.indeterminate else "refused", clipped(str(error)))

    def _completed(self, results: Any) -> None:
        """``results`` are the results for each partition, if the response has any."""
        failures = [
            f"{getattr(result, 'topic', '') or self._names(result.topic_id)}-{result.partition} "
            f"{Reason.of_number(result.error)}: {_message_of(result)}"
            for result in results
            if result.error
        ]
        result = "partly refused" if failures else "done"
        if failures and len(failures) == len(results):
            result = "refused"
        self._write(result, "; ".join(listed(failures)))

    def _write(self, result: str, reason: str) -> None:
        _log.info(
            "audit",
            action=self._action,
            who=self._caller.principal or self._caller.address,
            address=self._caller.address,
            result=result,
            reason=reason,
            **user_fields(self._caller),
            **self._fields,
        )


def user_fields(caller: Caller) -> dict[str, Any]:
    """Return the optional fields of an audit line: the caller's readable name, and those of its
    user groups that an ACL names."""
    fields: dict[str, Any] = {}
    if caller.login is not None and caller.login.display_name:
        fields["display_name"] = caller.login.display_name
    if named := caller.access.relevant_groups(caller.groups):
        fields["user_groups"] = listed(sorted(named))
    return fields
