"""The names of the members, pairs and headers whose values a mask replaces.

Letter case does not matter. The field ``email`` also covers the name ``user.email``, because that
is how many loggers write a nested field.
"""

import re
from collections.abc import Sequence

from millstream_server.logs.masking.expressions import Span, compile_hint, compiled
from millstream_server.logs.masking.literals import CALL
from millstream_server.logs.masking.pair_syntax import SEPARATOR, pair_hint
from millstream_server.logs.masking.replacements import unmasked_parts
from millstream_server.logs.masking.secret_values import RANDOM_HINT, is_token
from millstream_server.logs.masking.table import SecretNames

_NOTHING = "(?!)"
_FLAT_LIST = re.compile(rb"(?:Optional|Some)?(?:\[([^\[\]{}]*+)\]|\(([^()=]*+)\))(?!\w)")
_LIST_ITEM = re.compile(rb"""[^\s,"'\[\]]++""")
_QUOTED_WORD = re.compile(rb"""["']([^\s"']++)(?=["'])""")
# The unquoted content of a wrapper, as in Token(x) or Token{type=a, value=x}.
_WRAPPED_WORD = re.compile(
    rb"(?:\A[A-Z]\w*+\(|[(\[{ ,](?i:(?:token_?)?value|raw)[=:] ?)([\w.~+/-]++=*+)(?=[ ,)\]}])"
)
_FIELD_START = r"(?:(?<!\w)(?<!\w-)|(?<=%5B))"
_WORD_START = r"(?:(?<![a-z])|(?-i:(?=[A-Z][a-z])))"
_FLAG_PREFIX = re.compile(rb"(?i)(?<![a-z])(?:has|is|uses?|needs?|requires?|show)[_-]?\Z")
_FLAG_BYTES_MAX = 16
# A binary value follows its tag and its length.
_RANDOM_VALUE = rf"(?s:.{{0,8}}?)({RANDOM_HINT}[\w.~+/=%:|!-]*+)"


class MaskedNames:
    """The named fields of a mask, and the names that its detectors know."""

    def __init__(self, fields: Sequence[str], secrets: Sequence[SecretNames]) -> None:
        self._secrets = secrets
        #: For ``user.email``, the field ``email`` is masked within the value of ``user``.
        self._inner: dict[bytes, list[str]] = {}
        for field in fields:
            for dot in re.finditer(r"\.", field):
                parent = field[: dot.start()].encode().lower()
                self._inner.setdefault(parent, []).append(field[dot.end() :])
        own = [_literal(field.encode()) for field in fields]
        parents = [_literal(parent) for parent in self._inner]
        endings = [
            f"(?P<secret{number}>{_pattern_of(each)})" for number, each in enumerate(secrets)
        ]
        whole = f"{_FIELD_START}(?:{_either(own)}|(?P<parent>{_either(parents)}))"
        self._field = re.compile(rf"{_FIELD_START}(?:{_either(own)})\Z".encode(), re.IGNORECASE)
        names = "|".join([whole, *endings] if fields else endings) or _NOTHING
        self._names = re.compile(rf"(?P<name>{names})\]?\Z".encode(), re.IGNORECASE)
        self._pair = re.compile(f"(?P<name>{names}){SEPARATOR}".encode(), re.IGNORECASE)
        every = [*own, *parents, *(_hint_of(each) for each in secrets if not each.value_hint)]
        hints = [pair_hint(_hint_of(each), each.value_hint) for each in secrets if each.value_hint]
        #: An RE2 expression that finds these names before their values. Empty if there are none.
        self.hint = "|".join([pair_hint("|".join(every)), *hints]) if every else ""
        bare = "|".join([*own, *parents, *map(_endings_of, secrets)])
        #: Like ``hint``, for the names alone.
        self.bare_hint = bare and f"(?i:{bare})"
        self._has_fields = bool(fields)
        # Most names are ruled out by their last letters, which is much faster than a search.
        words = [word for each in secrets for word in f"{each.endings} {each.suffixes}".split()]
        lasts = [*self._inner, *(name.encode().lower() for name in fields)]
        self._last_words = (b"]", *{*lasts, *(word.split("_")[-1].encode() for word in words)})

    def match(self, name: bytes) -> re.Match[bytes] | None:
        """Return a match for the methods below if this is one of the names."""
        return self._names.search(name) if name.lower().endswith(self._last_words) else None

    def next_pair(self, text: bytes, position: int) -> re.Match[bytes] | None:
        """Return the next name with its separator, in a text that is not JSON."""
        while hit := compile_hint(self.hint).search(text, position):
            first, position = hit.span()
            for start in range(first, position):
                if found := self._pair.match(text, start):
                    return found
        return None

    def is_field(self, name: re.Match[bytes]) -> bool:
        """True if every value of this name is masked."""
        if not self._has_fields:
            return False
        # A detector's name may end with the field, as ``ssh.key`` does with ``key``.
        return self._field.search(name.string, *name.span("name")) is not None

    def masks(self, name: re.Match[bytes], value: bytes) -> bool:
        """True if this value of a name is masked as a whole. One secret in a list or in the
        arguments of a call suffices."""
        if self.is_field(name):
            return True
        secret = self._secret_of(name)
        if secret is None or secret.accepts is None or _is_flag(name, value):
            return False
        ending = name["name"]
        items = [] if secret.value_hint else _items_of(value)
        return secret.accepts(ending, value) or any(
            is_token(ending, item) and secret.accepts(ending, item) for item in items
        )

    def may_name_secret(self, name: re.Match[bytes], following: bytes) -> bool:
        """True if a name in binary data is that of a secret. A frequent name such as ``session``
        is one only if the following bytes begin with a random value."""
        if self.is_field(name):
            return True
        secret = self._secret_of(name)
        if secret is None or not secret.value_hint:
            return secret is not None
        value = compiled(_RANDOM_VALUE).match(following)
        return value is not None and self.masks(name, value[1])

    def parts(self, name: re.Match[bytes], value: bytes) -> list[Span]:
        """Return the secrets in a value that is not masked as a whole, such as its cookies."""
        secret = self._secret_of(name)
        return list(secret.parts(value)) if secret and secret.parts else []

    def _secret_of(self, name: re.Match[bytes]) -> SecretNames | None:
        numbered = enumerate(self._secrets)
        return next((secret for number, secret in numbered if name[f"secret{number}"]), None)

    def inner_fields(self, name: re.Match[bytes]) -> tuple[str, ...]:
        """Return the fields that are masked within the value of a name."""
        parent = name["parent"] if self._has_fields else None
        return tuple(self._inner[parent.lower()]) if parent else ()


def _is_flag(name: re.Match[bytes], value: bytes) -> bool:
    """True for a pair such as ``has_api_key=1``."""
    start = name.start("name")
    before = name.string[max(start - _FLAG_BYTES_MAX, 0) : start]
    return value in (b"0", b"1") and _FLAG_PREFIX.search(before) is not None


def _items_of(value: bytes) -> list[bytes]:
    """Return the items of a flat list, or the arguments of a call that are not yet masked."""
    if items := _FLAT_LIST.match(value):
        return _LIST_ITEM.findall(items[items.lastindex or 0])
    words = [word.span(1) for word in _WRAPPED_WORD.finditer(value)]
    if compiled(CALL).match(value):
        words = sorted(words + [word.span(1) for word in _QUOTED_WORD.finditer(value)])
    return [value[start:end] for start, end in unmasked_parts(value, words)]


def _endings_of(secret: SecretNames) -> str:
    """Return an expression that is valid in ``re`` and in RE2."""
    # RE2 merges the common prefixes of neighbours.
    expression = f"(?:{_either(sorted(secret.endings.split()))})"
    suffix = f"(?:[_-]?(?:{_either(secret.suffixes.split())}))?" if secret.suffixes else ""
    return expression.replace("_", "[_. -]?") + suffix


def _pattern_of(secret: SecretNames) -> str:
    """Like ``_endings_of``, with the conditions for the text before an ending."""
    exceptions = "".join(f"(?<!{word})(?<!{word}[_-])" for word in secret.unless_after.split())
    return exceptions + (_WORD_START if secret.is_word else "") + _endings_of(secret)


def _hint_of(secret: SecretNames) -> str:
    """Like ``_endings_of``, with ``_WORD_START`` in the syntax of RE2."""
    if not secret.is_word:
        return _endings_of(secret)
    capitalized = "|".join(secret.endings.title().split())
    return rf"(?:\b|[_0-9]|\\[bfnrt])(?:{_endings_of(secret)})|(?-i:{capitalized})"


def _literal(name: bytes) -> str:
    """Return an expression for some bytes that is valid in ``re`` and in RE2."""
    return "".join(rf"\x{byte:02x}" for byte in name)


def _either(expressions: Sequence[str]) -> str:
    return "|".join(expressions) or _NOTHING
