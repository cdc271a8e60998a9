r"""Regular expressions, and the required literals of their matches.

For example, every match of ``(read|write) failed: \d+`` contains `` failed: ``, and also ``read``
or ``write``. RE2's Python module does not expose its syntax tree, so this module divides a pattern
into tokens, after RE2 has accepted it. Anything but a plain character stands for unknown text.

``re2.Filter`` finds such literals too, but does not return them, so it cannot use the search index.
``possiblematchrange`` reveals only a prefix, and none after ``(?i)``. With only that prefix, a
search for a rare match of ``\w+ not serialize access`` or ``(?i)could not serialize`` takes 4 to 6
times the CPU time (40 MB of the fleet benchmark, sealed, interleaved rounds).
"""

import re
from collections.abc import Collection, Iterator
from functools import cached_property
from typing import Any

_MEMORY_BYTES = 1 << 20
_TOKEN = re.compile(
    r"""(?P<flags> \(\?[-imsU]*\) )
    | (?P<open> \( (?: \?P?<[^>]*> | \?[-imsU]*: )? )
    | (?P<optional> (?: [*?] | \{0[0-9]*(?:,[0-9]*)?\} ) \?? )
    | (?P<repeated> (?: \+ | \{[0-9]+(?:,[0-9]*)?\} ) \?? )
    | (?P<anchor> [$^] | \\[AbBz] )
    | (?P<plain> [\w !"\#%&',/:;<=>@~-] | \\[ -/:->@\[-`{-~] )
    | \[ \^?+ \]?+ (?: \[:\^?[a-z]+:\] | \\. | [^\]] )*+ \]
    | \\ (?: [pPx]\{[^}]*\} | x.. | [pP]. | [0-7]{1,3} | . )
    | .""",
    re.ASCII | re.DOTALL | re.VERBOSE,
)
# Quotations, and ranges that end with a bracket, change the meaning of later tokens.
_UNUSUAL = re.compile(r"\\Q|-\[:")
_GROUPS_MAX = 50
# Each text costs a pass over the data, and shorter texts exclude few lines.
_SETS_MAX = 3
_ALTERNATIVES_MAX = 16
_USEFUL_LENGTH = 3

#: For each inner list, a match contains one of its texts.
_Literals = list[list[str]]


class Regex:
    """A regular expression in RE2's syntax."""

    def __init__(self, text: str) -> None:
        """Raises ValueError if RE2 rejects the pattern."""
        self.source = text
        self._compiled = compile_regex(text)
        is_understood = not _UNUSUAL.search(text) and text.count("(") <= _GROUPS_MAX
        self._text = text if is_understood else ""

    @property
    def program_size(self) -> int:
        """The number of RE2's instructions, which bounds the work for each byte of a text."""
        return int(self._compiled.programsize)

    def first_match(self, text: str) -> str | None:
        """Return the first part of a text that matches."""
        found = self._compiled.search(text.encode("utf-8", "replace"))
        return None if found is None else found.group().decode("utf-8", "replace")

    def matches_whole(self, text: str) -> bool:
        """True if the pattern matches a text from its start to its end."""
        return self._compiled.fullmatch(text.encode("utf-8", "replace")) is not None

    def may_match_character(self, character: str) -> bool:
        """False if no match contains this character."""
        return self._any_character.search(character.encode("utf-8", "replace")) is not None

    def capturing_only(self, names: Collection[str]) -> str | None:
        """Return the pattern with only these named groups capturing, or None if it is unusual."""

        def rewritten(token: re.Match[str]) -> str:
            if not token["open"] or token[0].endswith(":"):
                return token[0]
            name = token[0].partition("<")[2].removesuffix(">")
            return f"(?P<{name}>" if name in names else "(?:"

        return _TOKEN.sub(rewritten, self._text) or None

    def literals(self) -> _Literals:
        """Return the texts that every match contains in some letter case, the longest first."""
        best = sorted(_in_group(_TOKEN.finditer(self._text)), key=_shortest, reverse=True)
        others = [texts for texts in best[1:_SETS_MAX] if _shortest(texts) >= _USEFUL_LENGTH]
        return best[:1] + others

    @cached_property
    def unanchored_source(self) -> str:
        """A pattern that matches a text if this one matches any part of it."""
        return _TOKEN.sub(lambda token: "(?:)" if token["anchor"] else token[0], self._text)

    @cached_property
    def _any_character(self) -> Any:
        tokens = _TOKEN.finditer(self._text)
        classes = {token[0] for token in tokens if token.lastgroup in (None, "plain")} - {"|", ")"}
        either = "|".join(sorted(classes))
        try:
            return compile_regex(f"(?s:{either})|(?is:{either})")
        except ValueError:  # A pattern that is derived from another one may need more memory.
            return compile_regex("")


def compile_regex(text: str, *, captures: bool = False) -> Any:
    """Return RE2's object for a pattern, which searches bytes. Raises ValueError."""
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    options = re2.Options()
    options.log_errors = False
    options.never_capture = not captures
    options.max_mem = _MEMORY_BYTES
    try:
        return re2.compile(text.encode(), options)
    except re2.error as error:
        raise ValueError(error.args[0].decode(errors="replace")) from None


def _in_group(tokens: Iterator[re.Match[str]]) -> _Literals:
    """Consume the tokens up to the end of the current group, and return its literals."""
    branches: list[list[str | _Literals]] = [[]]
    for token in tokens:
        items = branches[-1]
        if token[0] == ")":
            break
        if token[0] == "|":
            branches.append([])
        elif token["plain"]:
            items.append(token[0][-1])
        elif token["open"]:
            items.append(_in_group(tokens))
        elif token["optional"]:
            items[-1:] = [[]]
        elif token["repeated"]:
            items[-1:] = [_in_sequence(items[-1:])]
        elif not token["flags"]:  # A repetition after flags applies to the item before them.
            items.append([])
    each = list(map(_in_sequence, branches))
    if len(each) == 1:
        return each[0]
    if not all(each):
        return []
    texts = [text for literals in each for text in max(literals, key=_shortest)]
    return [texts] if len(texts) <= _ALTERNATIVES_MAX else []


def _in_sequence(items: list[str | _Literals]) -> _Literals:
    """Join adjacent characters, and add the literals of the other items."""
    joined = "".join(item if isinstance(item, str) else "\n" for item in items)
    inner = [texts for item in items if not isinstance(item, str) for texts in item]
    return [[text] for text in joined.split("\n") if text] + inner


def _shortest(texts: list[str]) -> int:
    return min(map(len, texts))
