"""The schema types, compatibility levels and modes of the registry, by name and by number."""

from typing import Any

from millstream._errors import InvalidRequestError
from millstream.v1 import schema_service_pb2 as pb


class Choices:
    """The values of an enum, by Confluent's names for them."""

    def __init__(self, noun: str, enum: Any) -> None:
        self._noun = noun
        prefix = enum.Name(0).removesuffix("UNSPECIFIED")
        self._names: dict[int, str] = {
            number: name.removeprefix(prefix) for name, number in enum.items() if number
        }

    def number_of(self, name: str | None) -> int:
        """Return the number of a name in any case, or 0 for None. Raises InvalidRequestError."""
        if name is None:
            return 0
        for number, known in self._names.items():
            if known == str(name).upper().replace("-", "_"):
                return number
        names = ", ".join(self._names.values())
        raise InvalidRequestError(f"the {self._noun} {name!r} is unknown: use one of {names}")

    def name_of(self, number: int) -> str:
        """Return the name of a number, which may be that of a later release."""
        return self._names.get(number, "UNKNOWN")


TYPES = Choices("schema type", pb.SchemaType)
LEVELS = Choices("compatibility level", pb.SchemaCompatibility)
MODES = Choices("mode", pb.SchemaMode)
