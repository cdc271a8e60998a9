"""Ignores letter case in a way that a search of raw bytes can follow.

Folding keeps the length of a text, and a folded character has at most two spellings: itself and its
capital. ``str.lower`` guarantees neither. For example, it turns the Kelvin sign into ``k``.
"""


class _Folded(dict[int, int]):
    def __missing__(self, code: int) -> int:
        character = chr(code)
        lower = character.lower()
        self[code] = ord(lower) if len(lower) == 1 and lower.upper() == character else code
        return self[code]


_FOLDED = _Folded()


def fold(text: str) -> str:
    """Return the text with its capitals in lower case."""
    return text.lower() if text.isascii() else text.translate(_FOLDED)
