"""The arguments that the commands for searching logs share."""

import os
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Annotated

import typer

from millstream.shared.units import reject_months
from millstream.shared.units.times import parse_age_or_timestamp_ms, require_zone
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

Topics = Annotated[
    str,
    typer.Argument(
        metavar="TOPICS",
        help="`@logs` for all log topics, or topic names and patterns such as `'logs.*'`, "
        "separated by commas.",
        autocompletion=complete_topic,
    ),
]
Query = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="QUERY",
        help="The query. Several arguments are joined with spaces. Without a query, every record "
        "matches.",
    ),
]
Since = Annotated[str, typer.Option("--since", metavar="TIME", help="Search from this time on.")]
Until = Annotated[
    str, typer.Option("--until", metavar="TIME", help="Search only before this time.")
]
Extract = Annotated[
    list[str] | None,
    typer.Option(
        "--extract",
        metavar="PATTERN",
        help="Define fields by a pattern, such as `'took <ms> ms'`.",
    ),
]
ExtractRegex = Annotated[
    list[str] | None,
    typer.Option(
        "--extract-regex",
        metavar="REGEX",
        help="Define fields by the named groups of an RE2 expression.",
    ),
]

# Other commands use these names for the same formats.
_FORMAT_ALIASES = {"table": "text", "json": "jsonl"}
_QUERY_SIGN = re.compile(r"[=<>~\"'()]|\S\s+\S")
_EXCLUSION = re.compile(r"-[^\W\d]{3}")
_NUMBER_WITHOUT_UNIT = re.compile(r"[1-9][0-9]{0,7}")
_SECRET_SETTING = re.compile(r"^([\w.-]*(?:password|token)\s*=).*", re.DOTALL)


def looks_like_query(argument: str) -> bool:
    """True if the first argument has signs that no list of topics has."""
    return any(_QUERY_SIGN.search(entry) for entry in argument.split(","))


def log_topics_advice(typed: Sequence[str], rejected: str) -> str:
    """Return the advice for a search without topics: the typed command with ``@logs``, and without
    the secrets of ``-X``. ``rejected`` is the argument that is not a topic."""
    program, command, *rest = typed
    if f"@{rejected}" == LOG_TOPICS:  # The user means the logs, and not that word.
        rest.remove(rejected)
    shown = (
        _SECRET_SETTING.sub(r"\1...", word) if previous == "-X" or word.startswith("-X") else word
        for previous, word in pairwise([command, *rest])
    )
    corrected = shlex.join([program, command, LOG_TOPICS, *shown])
    return f"the first argument names the topics, so to search all logs, run: {corrected}"


def topics_of(argument: str) -> list[str]:
    """Split the first argument into names and patterns. Raises UsageError."""
    entries = [entry.strip() for entry in argument.split(",") if entry.strip()]
    if not entries or looks_like_query(argument):
        raise UsageError(
            f"{argument!r} is not a topic: the first argument names the topics, and the query "
            "follows it; '*' selects all topics, and @logs the log topics"
        )
    return entries


def query_of(
    words: Sequence[str] | None, extract: Extract = None, extract_regex: ExtractRegex = None
) -> str:
    """Join the extractions and the words of the query. Raises UsageError if the shell has taken a
    comparison such as ``level>=error`` for a redirection, which would silently change the query."""
    from millstream.shared.search.extractions import extracting_query

    with suppress(ImportError, OSError):  # the module does not load on Windows
        from millstream_server.runtime.system.platform import path_of

        name = os.path.basename(path_of(1))
        if words and name.startswith("="):
            raise UsageError(
                f"the shell took >{name} for a redirection, and created the file {name!r}; "
                "put the query in quotes"
            )
    return extracting_query(" ".join(words or ()), extract or (), extract_regex or ())


def exclusion_advice(option: str, given: Sequence[str]) -> str | None:
    """Return an error message if the unknown option is a letter of an argument such as ``-debug``,
    which excludes a word in other tools."""
    for word in given:
        if _EXCLUSION.match(word) and len(option) == len("-x") and option[1] in word:
            return f"no such option: {word}; to exclude lines, write NOT {word[1:]}"
    return None


def time_of(option: str, text: str, now_ms: int, *, needs_zone: bool = False) -> int | None:
    """Parse an age or a time, which is local unless it names a zone. Raises UsageError."""
    if _NUMBER_WITHOUT_UNIT.fullmatch(text):
        raise UsageError(f"{option} {text} needs a unit, such as {text}m for minutes")
    try:
        reject_months(text)
        if needs_zone:
            require_zone(text, now_ms)
        return parse_age_or_timestamp_ms(text, now_ms) if text else None
    except ValueError as error:
        raise UsageError(f"{option}: {error}") from None


def time_range_of(
    since: str, until: str, now_ms: int, *, needs_zone: bool = False
) -> tuple[int | None, int | None]:
    """Parse ``--since`` and ``--until``. Raises UsageError."""
    since_ms = time_of("--since", since, now_ms, needs_zone=needs_zone)
    until_ms = time_of("--until", until, now_ms, needs_zone=needs_zone)
    if since_ms is not None and until_ms is not None and since_ms >= until_ms:
        raise UsageError(f"--since {since} must be earlier than --until {until}")
    return since_ms, until_ms


def format_of(text: str, known: Sequence[str], *, is_terminal: bool) -> str:
    """Return the output format. Raises UsageError."""
    form = _FORMAT_ALIASES.get(text, text) or ("text" if is_terminal else "jsonl")
    if form not in known:
        raise UsageError(f"--format {text} is unknown: use one of {', '.join(known)}")
    return form
