"""Validates the defaults of an Avro schema.

The avro library accepts any default, and fastavro checks only the outermost value. An invalid
default would pass the compatibility check, and then fail in the reader that needs it.
"""

from typing import Any, override

from msgspec import Struct

from millstream.shared.avro.defaults import DefaultConverter, InvalidDefaultError
from millstream.shared.avro.schemas import Node, unique_name
from millstream_server.schemas.formats.model import NESTING_MAX
from millstream_server.schemas.formats.steps import Steps, TooComplexError


class Default(Struct, frozen=True):
    """A valid default."""

    #: The value for a ``datum_writer``.
    datum: Any
    #: False if it is not a value of a union's first branch. Avro 1.12 allows that, but older
    #: readers fail on it, and so does Apache's Python library.
    is_portable: bool


class DefaultChecker(DefaultConverter):
    """Converts the defaults of one schema for a ``datum_writer``, within one limit of work."""

    def __init__(self) -> None:
        self._steps = Steps()
        self._is_portable = True

    def convert(self, node: Node, value: Any) -> Default | None:
        """Return None unless the value has the type. Raises TooComplexError."""
        self._is_portable = True
        try:
            datum = self.datum(node, value)
        except InvalidDefaultError:
            return None
        return Default(datum, self._is_portable)

    @override
    def in_union(self, union: Node, index: int, datum: Any) -> Any:
        self._is_portable &= index == 0
        return unique_name(union["branches"][index]), datum

    @override
    def count_steps(self, count: int, depth: int) -> None:
        self._steps.take(count)
        if depth > NESTING_MAX:
            raise TooComplexError
