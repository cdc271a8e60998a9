"""Replaces the parts of a message that look like values.

Numbers, IDs, addresses, paths, durations and short quotations become wildcards, so
``user "kim" paid 12.50 from 10.0.0.7`` becomes ``user "<*>" paid <*> from <*>``. A cheap first step
replaces every digit with 0. Most messages then equal an earlier one, whose result is cached.
A long message, such as a printed request, rarely does, but the *clauses* between its commas do. The
expensive rules therefore apply to each clause, and these results are cached too.

``zeroed_texts`` and ``shapes`` in ``logs.patterns.bulk`` rely on the rules below, so read them
before you change one.
"""

import re
from collections.abc import Callable
from functools import lru_cache, partial

from millstream_server.logs.patterns.vocabulary import states_outcome
from millstream_server.logs.patterns.words import SEPARATORS, UNSPACED, WILDCARD

TEXT_LENGTH_MAX = 600
# A long message keeps both ends, because the reason for an error often comes last.
_HEAD_BYTES = 3000
_TAIL_BYTES = 1000
_HEAD_WORDS = 48
_TAIL_WORDS = 12
_WORD_LENGTH_MAX = 100
#: Nothing is cut from a message of at most this size.
WHOLE_BYTES_MAX = _HEAD_BYTES + _TAIL_BYTES
QUOTED_LENGTH_MAX = 80
MONTHS = "Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec"
#: A quotation after a word with one of these endings is kept.
REASON_ENDINGS = "err|error|failed|msg|message|reason"
_CACHED_BYTES_MAX = 400
_CACHED_RESULTS_MAX = 4096
_WEEKDAYS = "Mon|Tue|Wed|Thu|Fri|Sat|Sun"
ZEROS = bytes.maketrans(b"123456789", b"0" * 9)
ZEROED_ID = b"0" * 8
#: A hexadecimal ID has at most this many hyphens, as a UUID does.
ID_GROUPS_MAX = 4
_HEX_ID = re.compile(
    rb"[0a-f](?<![0A-Za-z].)[0a-f]{7,}+(?:-[0a-f]{4,}+){0,%d}+(?![A-Za-z])" % ID_GROUPS_MAX
)

# Until the last step, a value is spelled 0.
_ATOM = re.compile(rf"([^{SEPARATORS}{UNSPACED}]++)")
_REQUEST = re.compile(
    r"\b((?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) )(/[^\s?\"]*+)[^\s\"]*+(?: HTTP/[0.]++)?"
)
_PHRASE = re.compile(
    r"\b(?:[a-z]{2,12}+://[^\s\"'<>)\]]*[^\s\"'<>)\]:,.]"
    r"|(?<![.-])(?:[\w-]++(?:\.[\w-]++)++|localhost):0"
    r"|[A-Za-z]:\\[^\s\"',:]*+"
    r"|(?:[0a-fA-F]{0,4}+:){3,}+[0a-fA-F]{1,4}\b"
    rf"|(?:(?:{_WEEKDAYS}),? (?:00? )?)?"
    rf"(?:{MONTHS}) (?=0)0++"
    r"|0++ (?:[KMGTk]i?B|B|bytes?|[mnuµ]?s|secs?|seconds?|min|minutes?|hours?)\b)",
    re.ASCII,
)
# Only a URL and a date can contain a comma.
_COMMA_IN_DATE = re.compile(rf", (?<=(?:{_WEEKDAYS}), )")
_QUOTED_TEXT = rf"""[^"']{{0,{QUOTED_LENGTH_MAX}}}+"""
_QUOTED = re.compile(
    rf"""((?:{REASON_ENDINGS})"?[=:] ?)?"""
    rf"""(?<!\w)(["'])({_QUOTED_TEXT})\2(?!\w)(:?)"""
)
_QUOTED_WORDS_MAX = 3
# A clause begins with its comma, and includes the commas within its quotations.
_CLAUSE = re.compile(
    rf"""(?:^|,)(?:[^,"']++|(?<!\w)(?:"{_QUOTED_TEXT}"|'{_QUOTED_TEXT}')(?!\w)|["'])*+"""
)
_VALUE = re.compile(
    r"\d|@|^[.~]*+/.|/.*[/.].|\\.*\\|^[a-z-]++(?:\.[a-z-]++){2,}+$"
    r"|.\.(?:com|net|org|io|local|internal)$"
)
_VALUES = re.compile(r"0(?:[ ,;:|]++0)++")
# A value with a remark or a bound, such as "2048 (2 KB)" or "<1".
_QUALIFIED = re.compile(r"0 ?\(0?\)|(?<= )[<>]0(?!>)")


def generalized(message: str) -> str:
    """Return a message as one printable line, with wildcards in place of its values."""
    return generalized_from_zeroed(zeroed(message))


def generalized_from_zeroed(data: bytes) -> str:
    """Take the steps of generalizing that follow ``zeroed``."""
    return _cached(data) if len(data) <= _CACHED_BYTES_MAX else _generalized(data)


def zeroed(message: str) -> bytes:
    """Take the first step of generalizing, which replaces digits and hexadecimal IDs with zeros."""
    return _HEX_ID.sub(ZEROED_ID, message.encode("utf-8", "replace").translate(ZEROS))


def one_line(text: str) -> str:
    """Replace each run of spaces and unprintable characters with one space."""
    text = " ".join(text.split())
    if text.isprintable():
        return text
    return " ".join("".join(letter if letter.isprintable() else " " for letter in text).split())


def _generalized(data: bytes) -> str:
    if len(data) > WHOLE_BYTES_MAX:
        data = data[:_HEAD_BYTES] + b"0 0" + data[-_TAIL_BYTES:]  # The cut words become values.
    text = one_line(data.decode("utf-8", "ignore")).replace(WILDCARD, "0")
    if " /" in text:
        # The segments of a request's path are separate words, because they name the endpoint.
        text = _REQUEST.sub(lambda found: found[1] + found[2].replace("/", "\n"), text)
    is_divisible = "://" not in text and not _COMMA_IN_DATE.search(text)
    text = ",".join(map(_WITHOUT_PHRASES.__getitem__, text.split(",") if is_divisible else [text]))
    text = "".join(map(_GENERALIZED_CLAUSES.__getitem__, _CLAUSE.findall(text)))
    text = _VALUES.sub("0", text).replace("\n", "/")
    words = text.split(" ")
    if len(words) > _HEAD_WORDS + _TAIL_WORDS:
        text = " ".join([*words[:_HEAD_WORDS], "…", *words[-_TAIL_WORDS:]])
    text = text.replace("0", WILDCARD)
    if len(text) > TEXT_LENGTH_MAX:
        third = TEXT_LENGTH_MAX // 3
        return f"{text[: 2 * third - 1].rstrip('<*')}…{text[-third:].lstrip('*>')}"
    return text


_cached = lru_cache(maxsize=8192)(_generalized)


class _RuleCache(dict[str, str]):
    """The results of a rule. Unlike ``lru_cache``, it does not keep those of long texts."""

    def __init__(self, rule: Callable[[str], str]) -> None:
        super().__init__()
        self._rule = rule

    def __missing__(self, text: str) -> str:
        result = self._rule(text)
        if len(self) >= _CACHED_RESULTS_MAX:
            self.clear()
        if len(text) <= _CACHED_BYTES_MAX:
            self[text] = result
        return result


def _generalized_clause(clause: str) -> str:
    if '"' in clause or "'" in clause:
        clause = _QUOTED.sub(_generalized_quotation, clause)
    parts = _ATOM.split(clause)
    parts[1::2] = map(_GENERALIZED_ATOMS.__getitem__, parts[1::2])
    return _QUALIFIED.sub("0", "".join(parts))


def _generalized_quotation(found: re.Match[str]) -> str:
    reason, quote, content, colon = found.groups()
    words = content.split(" ")
    is_key = colon and found.string[: found.start()].rstrip().endswith(("{", ","))
    # klog quotes the message itself.
    if reason or is_key or not found.start() or "\n" in content or len(words) > _QUOTED_WORDS_MAX:
        return found[0]
    return found[0] if any(map(states_outcome, words)) else f"{quote}0{quote}{colon}"


def _generalized_atom(atom: str) -> str:
    word = atom.rstrip(".!?")
    if len(word) > _WORD_LENGTH_MAX or (not word.isalpha() and _VALUE.search(word)):
        return "0" + atom[len(word) :]
    return atom


_WITHOUT_PHRASES = _RuleCache(partial(_PHRASE.sub, "0"))
_GENERALIZED_CLAUSES = _RuleCache(_generalized_clause)
_GENERALIZED_ATOMS = _RuleCache(_generalized_atom)
