"""Decides which errors of one trace are problems, and which are their consequences. No I/O.

Listings of problems and rules for new patterns both use this, so that they name the same error.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from http import HTTPStatus
from typing import NamedTuple

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.patterns.problems import original_of, reports_response
from millstream_server.logs.patterns.signatures import Signature

# Each exception is compared with all others. In a trace with more, all of them are problems.
_COMPARED_EXCEPTIONS_MAX = 16
_FAILURES = "|".join(each.phrase for each in HTTPStatus if each >= HTTPStatus.INTERNAL_SERVER_ERROR)
# Django logs a response without its method, as in "Bad Gateway: /cart".
_NAMES_REQUEST = re.compile(
    rf"\b(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS)\b|^(?:{_FAILURES}): (?:/|<\*>)\S*$"
)
SPAN_KINDS = (pb.ERROR_KIND_SERVER_SPAN, pb.ERROR_KIND_SPAN)


class TraceError(NamedTuple):
    """An error of a trace."""

    #: The same for all errors of one pattern.
    pattern: Signature
    time_ms: int
    #: A result of ``kind_of``.
    kind: int = 0


def kind_of(status: str | None, span_kind: str = "") -> "pb.ErrorKind.ValueType":
    """Return the kind of a line. Some loggers call their level a status, so it must be a number."""
    if span_kind:
        return pb.ERROR_KIND_SERVER_SPAN if span_kind == "server" else pb.ERROR_KIND_SPAN
    return pb.ERROR_KIND_RESPONSE if status and status.isdigit() else pb.ERROR_KIND_UNSPECIFIED


def is_message(error: TraceError) -> bool:
    """True for a program's own message without an exception. Unlike a span or an access line, it
    says what went wrong."""
    return not error.pattern.is_exception and not _vagueness(error)


def is_failed_response(error: TraceError) -> bool:
    """True for a server's span or an access line without an exception. Unlike other errors, it
    proves that a request has failed."""
    kinds = (pb.ERROR_KIND_SERVER_SPAN, pb.ERROR_KIND_RESPONSE)
    return not error.pattern.is_exception and _vagueness(error) in kinds


def precedence(error: TraceError) -> tuple[int, int, Signature]:
    """Sort the most telling error first: an exception, then a program's own message, then a span,
    and then an access line. Of two similar errors, the earlier one is first. The spans of servers
    precede those, the latest first: a failure begins in the service that was called last."""
    order = -error.time_ms if error.kind == pb.ERROR_KIND_SERVER_SPAN else error.time_ms
    return -1 if error.pattern.is_exception else _vagueness(error), order, error.pattern


def _vagueness(error: TraceError) -> int:
    return error.kind or (pb.ERROR_KIND_RESPONSE if _names_request(error.pattern) else 0)


@lru_cache(maxsize=1024)  # A flood has few patterns in many traces.
def _names_request(pattern: Signature) -> bool:
    return _NAMES_REQUEST.search(pattern.text) is not None


def causes_among(errors: Iterable[TraceError]) -> dict[Signature, Signature]:
    """Return the problem that explains each pattern of a trace, which may be the pattern itself.

    An exception is a problem, unless another one reports the same failure more completely, or it
    only reports a 5xx status of another service. The first problem by ``precedence`` explains such
    reports, and the errors without an exception. A trace without such a problem has a single one:
    its most telling error.
    """
    ordered = sorted(errors, key=precedence)
    patterns = dict.fromkeys(error.pattern for error in ordered)
    raised = tuple(pattern for pattern in patterns if pattern.is_exception)
    if not raised:
        return dict.fromkeys(patterns, ordered[0].pattern)
    is_compared = 1 < len(raised) <= _COMPARED_EXCEPTIONS_MAX
    originals = dict(zip(raised, _originals(raised) if is_compared else raised, strict=True))
    bugs = {each: found for each, found in originals.items() if not reports_response(found)}
    first = next(iter((bugs or originals).values()))
    return {pattern: bugs.get(pattern, first) for pattern in patterns}


@lru_cache(maxsize=256)  # The traces of one incident have the same exceptions.
def _originals(raised: tuple[Signature, ...]) -> list[Signature]:
    """Return the most complete report for each exception. An original may have one itself."""
    better = {each: original_of(each, raised) for each in raised}
    originals = list(raised)
    for _ in raised:
        originals = [better[each] for each in originals]
    return originals
