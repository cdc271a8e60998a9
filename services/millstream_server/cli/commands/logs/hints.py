"""Explains why a search may have found the wrong lines."""

import re
import shlex
from collections.abc import Iterator, Sequence

from millstream import MillstreamError
from millstream_server.cli.commands.logs.rendering.notes import no_hits
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.cli.invocation.failures import EXIT_ERROR, EXIT_NO_HITS, Finished
from millstream_server.runtime.text.topic_patterns import matching

# The shell turns message="a b" into this form, which is also that of a condition and a word.
_VALUE_WITH_SPACES = re.compile(r"([\w@][\w.@/-]*(?:!?[=~]))([^\s\"'=<>~]+ [^\"'=<>~]+)")
# These fields hardly ever have a space in their values.
_ONE_WORD = re.compile(r"(?:service|level|host|container|logger|method|trace_id)!?[=~]")
_KEYWORDS = frozenset({"AND", "OR", "NOT"})
# A pattern must begin with a name, since one such as `*` matches every topic.
_TOPIC = re.compile(r"\w[\w.-]*\*?", re.ASCII)
_STATISTIC = re.compile(r"(?i)(?:sum|avg|min|max|median|distinct|occurrences|p[\d.]+)\(\S+\)")
_FRACTION = re.compile(r"(?i)p(0\.[5-9]\d*)\s*\(")
_FIELD = re.compile(r"[\w@][\w.]*")


def counting_hints(query: str, stats: Sequence[str], empty_fields: Sequence[str]) -> Iterator[str]:
    """Yield the hints for a count. ``empty_fields`` are its fields, if no hit has any of them."""
    words = query.split()
    if stats and (strays := list(filter(_STATISTIC.fullmatch, words))):
        together = shlex.quote(",".join([*stats, *strays]))
        yield f"{strays[0]} was searched as text. Separate statistics with commas: {together}"
    if empty_fields and words and _FIELD.fullmatch(words[-1]):
        together = shlex.quote(",".join([*empty_fields, words[-1]]))
        yield f"{words[-1]} was searched as text. If it is a field, write --count-by {together}"
    for found in filter(None, map(_FRACTION.match, stats)):
        yield (
            f"Percentiles range from p0 to p100. For the quantile {found[1]}, "
            f"write p{100 * float(found[1]):g}."
        )


def conclude(session: SearchSession, arguments: Sequence[str]) -> None:
    """Print the hints for a finished search. Raises Finished if it is incomplete or has no hits."""
    if not session.hits and session.screen.is_terminal:
        session.screen.note(no_hits(session.topics, session.progress))
    session.report_policies()
    for hint in hints_after(session, arguments):
        session.screen.hint(hint)
    if session.is_incomplete or not session.hits:
        raise Finished(EXIT_ERROR if session.is_incomplete else EXIT_NO_HITS)


def hints_after(session: SearchSession, arguments: Sequence[str]) -> Iterator[str]:
    """Yield the hints for a finished search, whose query consists of these arguments."""
    if session.hits:
        yield from session.progress.negated_hints
        yield from session.progress.warnings
        yield from session.progress.notes
        return
    yield from session.progress.hints
    for argument in arguments:
        found = _VALUE_WITH_SPACES.fullmatch(argument)
        if found and not _ONE_WORD.match(argument) and _KEYWORDS.isdisjoint(argument.split()):
            quoted = shlex.quote(f'{found[1]}"{found[2]}"')
            yield f"A value ends at a space. If {found[2]!r} is one value, write {quoted}."
    if topics := _topics_among(session, arguments):
        together = shlex.quote(",".join([*session.topics, *topics]))
        yield f"{topics[0]} was searched as text. Separate topics with commas: {together}"


def _topics_among(session: SearchSession, arguments: Sequence[str]) -> list[str]:
    """Return the arguments that select a topic which the search did not cover."""
    words = list(filter(_TOPIC.fullmatch, arguments))
    if not words:
        return []
    try:
        with session.invocation.admin() as admin:
            known = {topic.name for topic in admin.list_topics()}
    except MillstreamError:
        return []  # The result of the search is valid without this hint.
    others = sorted(known.difference(*(matching(topic, known) for topic in session.topics)))
    return [word for word in words if matching(word, others)]
