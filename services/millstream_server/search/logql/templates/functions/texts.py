"""The functions of texts. As in Go, positions count bytes, while widths count characters."""

import base64
import re
from collections.abc import Callable, Iterable, Iterator
from urllib.parse import quote_plus, unquote_plus

from millstream_server.search.logql.regexes import Groups, capturing_regex_for
from millstream_server.search.logql.templates.functions.limits import Budget, check_length, joined

_WORD_START = re.compile(r"(?<!\w)\w")
_INVALID_ESCAPE = re.compile("%(?![0-9A-Fa-f]{2})")
# To find one match, RE2 may read the whole text. It reads this many characters per unit of work.
_SEARCHED_PER_WORK = 64


def lower(text: str) -> str:
    """Return a text in lower case."""
    return text.lower()


def upper(text: str) -> str:
    """Return a text in upper case. Go has no mapping to several letters, so ``ß`` stays."""
    return "ß".join(part.upper() for part in text.split("ß"))


def title(text: str) -> str:
    """Capitalize the first letter of each word."""
    return _WORD_START.sub(lambda letter: upper(letter[0]), text)


def trunc(count: int, text: str) -> str:
    """Return the first bytes of a text, or the last ones if the count is negative."""
    data = text.encode()
    return (data[count:] if count < 0 else data[:count]).decode(errors="replace")


def substr(start: int, end: int, text: str) -> str:
    """Return a range of bytes. A negative bound stands for the start or the end of the text."""
    return text.encode()[max(start, 0) : None if end < 0 else end].decode(errors="replace")


def align_left(width: int, text: str) -> str:
    """Truncate or pad the end of a text."""
    check_length(width)
    return text if width < 0 else text[:width].ljust(width)


def align_right(width: int, text: str) -> str:
    """Truncate or pad the start of a text."""
    check_length(width)
    return text if width < 0 else text[max(0, len(text) - width) :].rjust(width)


def replace_first(text: str, old: str, new: str, count: int) -> str:
    """Replace some occurrences, or all of them if the count is negative."""
    occurrences = text.count(old) if count < 0 else min(count, text.count(old))
    check_length(len(text) + occurrences * (len(new) - len(old)))
    return text.replace(old, new, occurrences)


def replace(old: str, new: str, text: str) -> str:
    """Replace all occurrences."""
    return replace_first(text, old, new, -1)


def repeat(count: int, text: str) -> str:
    """Repeat a text."""
    if count < 0:
        raise ValueError("the count is negative")
    check_length(count * len(text))
    return text * count


def indent(width: int, text: str) -> str:
    """Put spaces before each line."""
    spaces = repeat(width, " ")
    return spaces + replace("\n", f"\n{spaces}", text)


def indent_on_new_line(width: int, text: str) -> str:
    """Like ``indent``, but begin with a line break."""
    return f"\n{indent(width, text)}"


def contains(part: str, text: str) -> bool:
    """True if a text contains a part."""
    return part in text


def has_prefix(prefix: str, text: str) -> bool:
    """True if a text begins with a prefix."""
    return text.startswith(prefix)


def has_suffix(suffix: str, text: str) -> bool:
    """True if a text ends with a suffix."""
    return text.endswith(suffix)


def trim_space(text: str) -> str:
    """Remove the white space around a text."""
    return text.strip()


def trim(text: str, characters: str) -> str:
    """Remove some characters from both ends."""
    return trim_right(trim_left(text, characters), characters)


def trim_left(text: str, characters: str) -> str:
    """Remove some characters from the start."""
    return text.lstrip(_distinct(characters))


def trim_right(text: str, characters: str) -> str:
    """Remove some characters from the end."""
    return text.rstrip(_distinct(characters))


def trim_prefix(text: str, prefix: str) -> str:
    """Remove a prefix, if the text has it."""
    return text.removeprefix(prefix)


def trim_suffix(text: str, suffix: str) -> str:
    """Remove a suffix, if the text has it."""
    return text.removesuffix(suffix)


def text_last(function: Callable[[str, str], str]) -> Callable[[str, str], str]:
    """Return a function with swapped parameters, so that a pipeline can supply the text."""

    def swapped(argument: str, text: str) -> str:
        return function(text, argument)

    return swapped


def encode_base64(text: str) -> str:
    """Encode a text in Base64."""
    return base64.b64encode(text.encode()).decode()


def decode_base64(text: str) -> str:
    """Decode Base64, whose padding is optional."""
    padded = text + "=" * (-len(text) % 4)
    return base64.b64decode(padded, validate=True).decode(errors="replace")


def encode_url(text: str) -> str:
    """Escape a text for the query of a URL."""
    return quote_plus(text)


def decode_url(text: str) -> str:
    """Reverse ``encode_url``."""
    if _INVALID_ESCAPE.search(text):
        raise ValueError("the text has an invalid escape")
    return unquote_plus(text)


def count_matches(budget: Budget, regex: str, text: str) -> int:
    """Count the matches of a regular expression."""
    return sum(groups is not None for _, groups in _split(budget, regex, text))


def replace_matches(budget: Budget, regex: str, text: str, replacement: str) -> str:
    """Replace each match. In the replacement, ``$1`` stands for a group."""

    def expansion(groups: Groups) -> Iterator[str]:
        for piece in capturing_regex_for(regex).expansion(replacement, groups):
            budget.step()
            yield piece

    return joined(_replaced(budget, regex, text, expansion))


def replace_matches_literally(budget: Budget, regex: str, text: str, replacement: str) -> str:
    """Replace each match with the same text."""
    return joined(_replaced(budget, regex, text, lambda _: [replacement]))


def _replaced(
    budget: Budget, regex: str, text: str, replacement_for: Callable[[Groups], Iterable[str]]
) -> Iterator[str]:
    for before, groups in _split(budget, regex, text):
        yield before
        if groups is not None:
            yield from replacement_for(groups)


def _split(budget: Budget, regex: str, text: str) -> Iterator[tuple[str, Groups | None]]:
    for before, groups in capturing_regex_for(regex).split(text):
        budget.step(len(text) // _SEARCHED_PER_WORK + len(groups or ()))
        yield before, groups


def _distinct(characters: str) -> str:
    """``str.strip`` compares each character of a text with each of these."""
    return "".join(set(characters))
