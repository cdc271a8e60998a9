"""Recognizes the constants that programs log in place of an ID outside of requests.

The lack of digits proves nothing, because random IDs such as ``xKqjZpwm`` and counters such as
``req-a`` may have none. A constant is therefore recognized by its words.
"""

import re

_LENGTH_MAX = 64
_WORDS = """
    absent anon anonymous api app application applicable assigned async available background batch
    beat bg blank boot bootstrap celery cleanup cli command console consumer context corr
    correlation cron ctx daemon default defined disabled dummy empty false found global health
    healthcheck heartbeat housekeeping id idle in init initial internal invalid job local main
    maintenance manual migration missing na nan nil no non none noop not nothing null of off out
    outside pending placeholder present process provided queue req request rid root scheduled
    scheduler scope script server service set shell shutdown span specified start startup sys system
    task tbd test thread timer todo trace traced tracing un undef undefined unknown unset
    unspecified uuid value void warmup without worker
"""
_ONLY_WORDS = re.compile("(?:{})+".format("|".join(_WORDS.split())))
# These are too long to be a part of a random ID, so they also count beside unknown words.
_LONG_WORDS = frozenset(word for word in _WORDS.split() if len(word) >= 6) - {
    "correlation",
    "request",
}
# A short word that is pronounceable and not hexadecimal, or a negation.
_PLAIN_WORDS = re.compile(
    r"(?![a-f]+\Z)(?!.*(?:[jqxz]|[^aeiouy]{3}|[aeiou]{3}))[a-z]{3,7}"
    r"|(?:no|non|not|outside|without)[ _.-].+"
)
_NOT_LETTERS = re.compile(r"[\W_]+")
_COUNTING_DIGIT = re.compile("[1-9]")
# Zeros, fillers and punctuation, or a template whose variable has not been replaced.
_EMPTY = re.compile(r"(?:0x)?[\W_0]*|[x-]{4,}|[f-]{16,}|(?:[$%#]\w*[{(]|\{\{|\$[a-z]+_).*")
_NUMBER = re.compile(r"[0-9]|\A[a-f]+\Z")
_PROCESS_NAME = re.compile("worker|beat|thread|main|cron|scheduler|consumer|node|host|server|web")
_LONG_NUMBER = re.compile(r"[0-9]{4}|[0-9a-f]{8}")


def may_be_constant(normalized: str) -> bool:
    """True for an ID without a number, and for a numbered process such as ``celerybeat01``."""
    if not _NUMBER.search(normalized):
        return True
    return bool(_PROCESS_NAME.search(normalized)) and not _LONG_NUMBER.search(normalized)


def is_constant_id(text: str) -> bool:
    """True for texts such as ``no-req``, ``N/A``, ``-``, ``%X{traceId}`` and all zeros."""
    if _COUNTING_DIGIT.search(text):
        return text == "-1"
    lower = text.lower()
    if _EMPTY.fullmatch(lower):
        return True
    if len(lower) > _LENGTH_MAX:
        return False
    if (text.islower() or text.isupper()) and _PLAIN_WORDS.fullmatch(lower):
        return True
    words = _NOT_LETTERS.split(lower)
    # The random part follows a prefix, as in worker-xkqjzpwm, so only the last word can decide.
    return words[-1] in _LONG_WORDS or _ONLY_WORDS.fullmatch("".join(words)) is not None
