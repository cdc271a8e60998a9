"""Judges from a word and its neighbours whether it is a value or a part of the statement.

The words are English.
"""

import re
from collections.abc import Sequence
from functools import lru_cache

#: An ordinary word is a value once this many different words have appeared in its place.
VARIANTS_MIN = 4

_OUTCOME = re.compile(
    r"(?i:not?|cannot|unable|ok|fail(?:s|ed|ing|ure)?|error|fatal|panic|crash(?:ed)?|killed"
    r"|succe(?:ss|eded|ssful|ssfully)|refused|denied|rejected|declined|accepted|forbidden|reset"
    r"|time(?:d|out)|expired|exceeded|exhausted|full|overflow|deadlock|conflict|duplicate|lost"
    r"|missing|invalid|malformed|corrupt(?:ed|ion)?|broken|aborted|cancell?ed|interrupted|locked"
    r"|un(?:available|reachable|authorized|authenticated|supported|healthy|expected)|revoked"
    r"|started|stopped|paused|resumed|finished|completed|opened|closed|(?:dis)?connected"
    r"|created|updated|deleted)"
    r"|.*(?:Error|Exception)|EOF|E(?:CONN|NO|ACCES|PERM|PIPE|TIMEDOUT|ADDR|HOST|MFILE)[A-Z]*"
    r"|GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS|[败敗错錯误誤拒]"
)
_NAMING = re.compile(
    r"for|from|by|user|username|account|customer|tenant|owner|member|player|named", re.IGNORECASE
)
_REASON = re.compile(
    r"err|error|exception|reason|cause|msg|message|event|action|type|kind|code|failed|failure"
    r"|status|state|result|cannot|not|\w+n't",
    re.IGNORECASE,
)
_GRAMMAR = re.compile(
    r"an?|the|is|was|are|were|has|have|had|does|did|can|could|will|to|of|in|on|at|with|and|or|for"
    r"|from|by"
)
_PARTICIPLE = re.compile(r"[a-z]{5,}(?:ed|ble)")
# These continue a compound noun, as in "user profile".
_NOUN = re.compile(
    r"login|logout|lookup|profile|session|service|data|database|cache|token|password|settings"
    r"|update|sync|import|export|.{4,}(?:tion|ment)s?"
)
# The name of a server's span, such as "GET /orders/{id}", "GET orders/<int:id>" or "GET /a/:id".
_ROUTE = re.compile(r"[A-Z]{3,7} \S*?(?:\{\w|<\w|/:\w)\S*+(?: http \w++)?")


@lru_cache(maxsize=8192)
def states_outcome(word: str) -> bool:
    """True for a word such as ``refused``. No wildcard stands for it, because it says what
    happened."""
    return _OUTCOME.fullmatch(word) is not None


def roles(gaps: Sequence[str], words: Sequence[str]) -> tuple[list[int], list[int]]:
    """Return the positions of the words that are introduced as names, as in ``user kim`` and
    ``region=north``, and of the other words that may be values. A route has placeholders for
    its values, so its other words are fixed."""
    names: list[int] = []
    others: list[int] = []
    earlier = before = ""
    for position, word in enumerate(words):
        gap = gaps[position].rstrip("\"'")
        is_fixed = (
            states_outcome(word)
            or gaps[position + 1].startswith("=")
            or (gap == ": " and position == len(words) - 1 and _is_participle(word, before))
        )
        if gap == "=" and not (is_fixed or holds_reason(words, position)):
            names.append(position)
        elif not (is_fixed or _GRAMMAR.fullmatch(word)):
            is_named = gap in (" ", ": ", " [", " (") and _is_name(earlier, before, word)
            is_surname = gap == " " and position - 1 in names[-1:] and f"{before} {word}".istitle()
            (names if is_named or is_surname else others).append(position)
        earlier = before
        before = word
    is_route = others and _ROUTE.fullmatch("".join(map(str.__add__, gaps, (*words, ""))))
    return names, [] if is_route else others


def holds_reason(words: Sequence[str], position: int) -> bool:
    """True for a place that usually says what went wrong, as after ``reason`` or ``failed to``."""
    earlier, before = ("", "", *words[:position])[-2:]
    return bool(_REASON.fullmatch(before)) or (before == "to" and states_outcome(earlier))


def _is_name(earlier: str, before: str, word: str) -> bool:
    return bool(
        _NAMING.fullmatch(before)
        and not (word != before and _NAMING.fullmatch(word))
        and not _NOUN.fullmatch(word)
        and earlier.lower() not in ("wait", "waiting", "caused")
    )


def _is_participle(word: str, before: str) -> bool:
    """True for a last word such as that of ``Failed to pay: throttled``."""
    return bool(_PARTICIPLE.fullmatch(word)) and not _NAMING.fullmatch(before)
