"""Checks the names and topics of items. Every check raises ServiceError INVALID_REQUEST."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext

from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_scope import Scope, names_topic
from millstream_server.runtime.text.log_topics import LogTopics

NAME_LENGTH_MAX = 100
_NAME = rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{NAME_LENGTH_MAX - 1}}}"


def invalid(problem: str) -> ServiceError:
    """Return the error for an invalid request."""
    return ServiceError(Reason.INVALID_REQUEST, problem)


@contextmanager
def about(item: str) -> Iterator[None]:
    """Prefix the message of a ServiceError with the item that caused it."""
    try:
        yield
    except ServiceError as error:
        raise ServiceError(error.reason, f"{item}: {error.message}", error.metadata) from None


def printable_name(name: str) -> str:
    """Return a name for an error or the audit log. An invalid name may be a misplaced URL."""
    return name if re.fullmatch(_NAME, name) else "(invalid name)"


def check_name(noun: str, name: str) -> None:
    """Check the name of a rule, a destination, a parser or a policy. No error quotes it."""
    if not re.fullmatch(_NAME, name):
        raise invalid(
            f"the name of a {noun} must begin with a letter or a digit, and can have up to "
            f"{NAME_LENGTH_MAX} of the characters a-z A-Z 0-9 . _ -"
        )


def check_names(noun: str, names: Iterable[str]) -> None:
    """Check the names of one request, which must differ."""
    counts = Counter(names)
    for number, (name, count) in enumerate(counts.items(), 1):
        with about(f"{noun} number {number}") if len(counts) > 1 else nullcontext():
            check_name(noun, name)
        if count > 1:
            raise invalid(f"the {noun} {name} is declared {count} times")


def check_title(subject: str, text: str) -> None:
    """Check a name that only people read, such as that of a saved search."""
    if not (0 < len(text) <= NAME_LENGTH_MAX and text.isprintable() and text == text.strip()):
        raise invalid(
            f"{subject} must have 1 to {NAME_LENGTH_MAX} printable characters, and no space at "
            "either end"
        )


def check_topics(entries: Sequence[str]) -> None:
    """Check a list of topic names and patterns."""
    Scope(entries, LogTopics())
    for name in filter(names_topic, entries):
        try:
            check_topic_name(name)
        except ServiceError as error:
            raise invalid(f"topics: {error.message}") from None
