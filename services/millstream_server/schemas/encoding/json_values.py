"""Parses JSON without losing a digit or a member, and describes its values in errors."""

import json
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Any, NoReturn

from millstream.shared.wording import did_you_mean, shortened

_SHOWN_CHARACTERS_MAX = 40


class EncodingError(ValueError):
    """A value does not fit its schema. The message names the field."""

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(f"field {path}: {reason}" if path else reason)
        self.path = path


def parse_json(text: str, number: Callable[[str], Any] = Decimal) -> Any:
    """Parse a value, with ``number`` instead of ``float``. Raises EncodingError."""
    try:
        return json.loads(
            text, parse_float=number, parse_constant=_constant, object_pairs_hook=_object
        )
    except json.JSONDecodeError as error:
        raise EncodingError(f"it is not JSON: {error.msg} at column {error.pos + 1}") from None
    except EncodingError:
        raise
    except ValueError, ArithmeticError:
        raise EncodingError("it has a number that is too large") from None


def member_path(path: str, name: str | int) -> str:
    """Extend a path such as ``items[0].price`` by a name or an index."""
    if isinstance(name, int):
        return f"{path}[{name}]"
    return f"{path}.{name}" if path else name


def shown(value: Any) -> str:
    """Describe a value briefly."""
    if isinstance(value, dict | list):
        return "an object" if isinstance(value, dict) else "an array"
    text = str(value) if isinstance(value, Decimal) else json.dumps(value, ensure_ascii=False)
    return shortened(text, _SHOWN_CHARACTERS_MAX)


def unknown_field(path: str, name: str, known: Iterable[str]) -> EncodingError:
    """Return the error for a member that the schema lacks."""
    advice = did_you_mean(name, known)
    return EncodingError(f"the schema has no such field{advice}", member_path(path, name))


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise EncodingError("it occurs twice", name)
        members[name] = value
    return members


def _constant(name: str) -> NoReturn:
    raise EncodingError(f'it is not JSON: write {name} as a string, "{name}"')
