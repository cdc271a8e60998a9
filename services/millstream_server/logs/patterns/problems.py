"""Decides which errors are the same problem. A *problem* is a pattern of errors."""

from collections.abc import Iterable

from millstream_server.logs.fields.stack_traces.exceptions import ParsedException
from millstream_server.logs.patterns.details import SERVER_ERROR
from millstream_server.logs.patterns.signatures import Signature

#: The query for the lines that may be errors. Unlike ``level>=error``, it includes the lines
#: without a level, which are errors if they have an exception.
MAY_BE_ERROR = "NOT level<error"
_LEVEL_OF_EXCEPTIONS = "ERROR"


def problem_of(signature: Signature) -> Signature:
    """Return the signature under which an error is listed and recognized.

    One exception often arrives as an ERROR span, a CRITICAL line and a stack trace without a level,
    so its level is ignored. Any other signature is returned unchanged.
    """
    if signature.is_exception and signature.is_error:
        return signature._replace(level=_LEVEL_OF_EXCEPTIONS)
    return signature


def reports_response(problem: Signature) -> bool:
    """True for an exception whose root cause is only that another service has responded with a
    server error. An exception in that service causes no other status."""
    return any(root.message == SERVER_ERROR for root in problem.exceptions[-1:])


def original_of(problem: Signature, in_trace: Iterable[Signature]) -> Signature:
    """Return the most complete report of an exception, given the problems of its trace.

    One failure can have several signatures. A program logs an exception and raises another one from
    it, a client's span lacks the frames of the application, and a span of Node.js lacks the cause.
    Only a shared trace connects these, because a root cause such as a refused connection is common
    to unrelated failures.
    """
    related = [other for other in in_trace if _is_same_failure(problem, other)]
    return max([problem, *related], key=_completeness)


def _completeness(problem: Signature) -> tuple[int, int, Signature]:
    return len(problem.exceptions), len(problem.text), problem


def _is_same_failure(one: Signature, other: Signature) -> bool:
    ours, theirs = one.exceptions, other.exceptions
    if not (ours and theirs):
        return False
    if (ours[0].type, ours[0].frame) == (theirs[0].type, theirs[0].frame):
        return all(map(_is_same_exception, ours, theirs))
    return bool(ours[-1].frame) and _is_same_exception(ours[-1], theirs[-1])


def _is_same_exception(one: ParsedException, other: ParsedException) -> bool:
    """A stack trace ends where its exception was caught, so it may lack the caller."""
    if one.caller and other.caller:
        return one == other
    return one._replace(caller="") == other._replace(caller="")
