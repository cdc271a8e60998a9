"""Parses JSON that is nested more deeply than Python's recursive parser can follow."""

import json
import re
from typing import Any

# Each level costs a hundred times as much memory as its text.
DEPTH_MAX = 100_000
_TOKEN = re.compile(r"[ \t\n\r]*(.?)", re.DOTALL)


def decode_json(decoder: json.JSONDecoder, text: str) -> Any:
    """Like ``decoder.decode``. Raises ValueError, or RecursionError beyond ``DEPTH_MAX`` levels."""
    try:
        return decoder.decode(text)
    except RecursionError:
        return _Parser(decoder, text).document()


class _Parser:
    """Follows the arrays and objects with a stack, and leaves other values to the decoder."""

    def __init__(self, decoder: json.JSONDecoder, text: str) -> None:
        self._decoder = decoder
        self._text = text
        self._position = 0

    def document(self) -> Any:
        root = self._value()
        unclosed = [root] if type(root) in (dict, list) else []
        while unclosed:
            if len(unclosed) > DEPTH_MAX:
                raise RecursionError(f"the JSON is nested more than {DEPTH_MAX} levels deep")
            container = unclosed[-1]
            if self._skips("}" if type(container) is dict else "]"):
                unclosed.pop()
                continue
            self._require(not container or self._skips(","))
            if type(container) is dict:
                name = self._value()
                self._require(self._text[self._position - 1] == '"' and self._skips(":"))
                value = container[name] = self._value()
            else:
                container.append(value := self._value())
            if type(value) in (dict, list):
                unclosed.append(value)
        self._require(self._skips(""))
        return root

    def _value(self) -> Any:
        """Read a value. Of an array or an object, read only the opening bracket."""
        if self._skips("{"):
            return {}
        if self._skips("["):
            return []
        value, self._position = self._decoder.raw_decode(self._text, self._position)
        return value

    def _skips(self, character: str) -> bool:
        """Skip white space, and the character if it follows. An empty one stands for the end."""
        token = _TOKEN.match(self._text, self._position)
        assert token is not None
        self._position = token.end() if token[1] == character else token.start(1)
        return token[1] == character

    def _require(self, condition: bool) -> None:
        if not condition:
            raise json.JSONDecodeError("Unexpected text", self._text, self._position)
