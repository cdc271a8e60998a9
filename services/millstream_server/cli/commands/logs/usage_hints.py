"""Suggests the next step after ``millstream usage``."""

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import count, islice

from millstream import MillstreamError, Policy, UsageGroup
from millstream.shared.search.local_buckets import DAY_MS
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.runtime.text.log_topics import LogTopics

_SPARING_WARNINGS = "NOT level>=warning"
# Each candidate for a policy costs a search.
_CANDIDATES_MAX = 5
_NAME_WORDS_MAX = 3
_NAME_WORD = re.compile(r"[a-z0-9]{1,30}")
_POSITION_TERM = re.compile(r"(?<![^\s(])@(?:partition|offset|record)\b")


def older_lines_hint(session: SearchSession, start_ms: int, present_ms: int) -> str:
    """Name the ``--since`` that includes all lines, if the topics have any before ``start_ms``."""
    found_ms = days = None
    # A partition's first line need not be its oldest, so the search is repeated.
    while (older_ms := session.first_time_ms("", until=start_ms)) is not None:
        found_ms = older_ms
        # Each round adds at least a tenth, which limits their number.
        days = max(present_ms - older_ms, (present_ms - start_ms) * 11 // 10) // DAY_MS + 1
        if (start_ms := present_ms - days * DAY_MS) <= 0:
            break
    if found_ms is None:
        return ""
    return (
        f"Older lines are not counted, such as one from {describe_time(found_ms)}. "
        f"To include them, use `--since {days}d`."
    )


def patterns_hint(
    session: SearchSession, group: UsageGroup, by: str, time_options: Sequence[str]
) -> str:
    """Lead to the patterns of a group, because a whole service or topic is rarely noise."""
    topics = group.value if by == "topic" else ",".join(session.topics)
    query = session.query if by == "topic" else _narrowed(session.query, group.condition)
    words = ["millstream", "usage", topics, *filter(None, [query]), "--by", "pattern"]
    return f"To find the noise in the largest group: {shlex.join([*words, *time_options])}"


def policy_hint(session: SearchSession, patterns: Sequence[UsageGroup], times_ms: range) -> str:
    """Suggest a drop for the largest pattern that has no such policy, and that has lines below the
    level of a warning. Return an empty string if there is none."""
    try:
        with session.invocation.admin() as admin:
            policies = [info.policy for info in admin.list_policies()]
    except MillstreamError:
        return ""  # The table is valid without this hint.
    candidates = (
        pattern
        for pattern in patterns
        if not any(_removes(policy, session.topics, pattern.condition) for policy in policies)
    )
    for pattern in islice(candidates, _CANDIDATES_MAX):
        where = _narrowed(session.query, f"{pattern.condition} {_SPARING_WARNINGS}")
        if not _would_drop_lines(session, where, times_ms):
            continue
        taken = {policy.name for policy in policies}
        name = next(name for name in _names_for(pattern.value) if name not in taken)
        words = ["millstream", "policy", "create", name, ",".join(session.topics)]
        command = shlex.join([*words, "--where", where, "--drop"])
        return f"To stop storing a large pattern, except for warnings and errors: {command}"
    return ""


def _would_drop_lines(session: SearchSession, where: str, times_ms: range) -> bool:
    if _POSITION_TERM.search(session.query):  # A policy acts before a line has a position.
        return False
    try:
        query = f"mentions=<both> {where}"
        return session.first_time_ms(query, since=times_ms.start, until=times_ms.stop) is not None
    except MillstreamError:
        return False  # The table is valid without this hint.


def _narrowed(query: str, condition: str) -> str:
    return f"({query}) {condition}" if query.strip() else condition


def _removes(policy: Policy, topics: Sequence[str], condition: str) -> bool:
    """True if a drop or a sample names the condition. The cluster's log topics are assumed to be
    the default ones."""
    has_condition = re.search(rf"(?<![^\s(]){re.escape(condition)}(?![^\s)])", policy.where)
    return (
        bool(has_condition) and not policy.masks and LogTopics().may_overlap(policy.topics, topics)
    )


def _names_for(pattern: str) -> Iterator[str]:
    words = _NAME_WORD.findall(pattern.lower())[:_NAME_WORDS_MAX]
    name = "-".join(["drop", *(words or ["lines"])])
    yield name
    yield from (f"{name}-{number}" for number in count(2))
