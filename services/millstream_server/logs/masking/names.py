"""The names of the members, pairs and headers whose values a mask replaces.

Letter case does not matter. The field ``email`` also covers the name ``user.email``, because that
is how many loggers write a nested field.
"""

import re
from collections.abc import Sequence

from millstream_server.logs.masking.detectors import SecretNames
from millstream_server.logs.masking.pair_values import SEPARATOR, SEPARATOR_HINT, words_in_call
from millstream_server.logs.masking.replacements import unmasked_parts

_NOTHING = "(?!)"
_FLAT_LIST = re.compile(rb"\[[^\[\]{}]*+\]")
_LIST_ITEM = re.compile(rb"""[^\s,"'\[\]]++""")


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
        endings = [f"(?P<secret{number}>{each.ending})" for number, each in enumerate(secrets)]
        whole = rf"(?<!\w)(?<!\w-)(?:(?P<field>{_either(own)})|(?P<parent>{_either(parents)}))"
        names = "|".join([whole, *endings] if fields else endings) or _NOTHING
        self._names = re.compile(rf"(?:{names})\]?\Z".encode(), re.IGNORECASE)
        #: Finds a name and its separator in a text that is not JSON.
        self.pair = re.compile(f"(?:{names}){SEPARATOR}".encode(), re.IGNORECASE)
        every = [*own, *parents, *(each.ending for each in secrets)]
        #: An RE2 expression that finds these names before their values. Empty if there are none.
        self.hint = f"(?i:{'|'.join(every)}){SEPARATOR_HINT}" if every else ""
        self._has_fields = bool(fields)

    def match(self, name: bytes) -> re.Match[bytes] | None:
        """Return a match for the methods below if this is one of the names."""
        return self._names.search(name) if self.hint else None

    def is_field(self, name: re.Match[bytes]) -> bool:
        """True if every value of this name is masked."""
        return self._has_fields and name["field"] is not None

    def masks(self, name: re.Match[bytes], value: bytes) -> bool:
        """True if this value of a name is masked as a whole. One secret in a list or in the
        arguments of a call suffices."""
        items = _items_of(value)
        return self.is_field(name) or any(
            secret.accepts(ending, each)
            for number, secret in enumerate(self._secrets)
            if (ending := name[f"secret{number}"])
            for each in (value, *items)
        )

    def inner_fields(self, name: re.Match[bytes]) -> tuple[str, ...]:
        """Return the fields that are masked within the value of a name."""
        parent = name["parent"] if self._has_fields else None
        return tuple(self._inner[parent.lower()]) if parent else ()


def _items_of(value: bytes) -> list[bytes]:
    """Return the items of a flat list, or the arguments of a call that are not yet masked."""
    if _FLAT_LIST.fullmatch(value):
        return _LIST_ITEM.findall(value)
    words = words_in_call(value)
    return [value[start:end] for start, end in unmasked_parts(value, words)] if words else []


def _literal(name: bytes) -> str:
    """Return an expression for some bytes that is valid in ``re`` and in RE2."""
    return "".join(rf"\x{byte:02x}" for byte in name)


def _either(expressions: Sequence[str]) -> str:
    return "|".join(expressions) or _NOTHING
