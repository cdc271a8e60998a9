"""Decides what a single value in a YAML file means. No I/O.

YAML 1.1 guesses the type of a value without quotes: ``010`` is 8, ``12:00:00`` is 43200, ``no`` is
false and ``2026-01-05`` is a date. Here, a value has one of the types that its key allows.
"""

import re
from collections.abc import Collection, Iterator
from decimal import Decimal
from enum import Enum, auto
from typing import Annotated, Any

import yaml
from yaml.constructor import SafeConstructor
from yaml.resolver import Resolver

from millstream.shared.text.slips import escape_slip, pasted_value_slip, query_hint

_TAG = "tag:yaml.org,2002:"
_LEADING_ZERO = re.compile(r"[-+]?0[0-9][0-9_]*")
_EXPONENT = re.compile(r"[-+]?[0-9]+(?:\.[0-9]*)?[eE][-+]?[0-9]+")
_FRACTION = re.compile(r"[-+]?[0-9]*(?:\.[0-9]+|[0-9]\.?(?=[eE]))(?:[eE][-+]?[0-9]{1,3})?")
# A float holds every whole number up to this.
_EXACT_MAX = 2**53
_WORDS = re.compile(r"[\w.,'-]+(?: [\w.,'-]+)+")
_KEYWORDS = frozenset({"AND", "OR", "NOT"})
_TIGHT_COMMENT = re.compile(r" #[^\s#]")
_NUMBER_SIGN = re.compile(r" #[^\sA-Za-z#]")


class ScalarUse(Enum):
    """The purpose of a value, if its type does not say enough."""

    QUERY = auto()
    LABEL = auto()


#: A query of ``millstream search``.
Query = Annotated[str, ScalarUse.QUERY]
#: A text. Files may rely on YAML's reading of it, in which ``yes`` is ``true``.
Label = Annotated[str | bool | int, ScalarUse.LABEL]
#: The same, for a text that was never read as a boolean.
NumberLabel = Annotated[str | int, ScalarUse.LABEL]


def scalar_value(node: yaml.ScalarNode, types: Collection[Any], use: ScalarUse | None) -> Any:
    """Return the value of a node, if possible as one of ``types``. Raises ValueError or
    yaml.MarkedYAMLError."""
    text: str = node.value
    if node.style or node.tag != Resolver().resolve(yaml.ScalarNode, text, (True, False)):
        return _constructed(node)
    guess = node.tag.removeprefix(_TAG)
    is_text = use is ScalarUse.LABEL or Any in types
    if guess == "null":
        if text and str in types and type(None) not in types:
            raise ValueError("YAML reads this word as no value; put it in quotes")
        return None
    if guess == "bool":
        return _constructed(node) if bool in types else text
    if not (int in types or float in types or Any in types):
        return text
    if guess in ("int", "float") and ":" in text:
        if is_text:
            return text
        raise ValueError(
            "YAML reads digits with colons as a number in base 60; write a plain number, or a "
            "duration such as 12h or 1h30m"
        )
    if _LEADING_ZERO.fullmatch(text):
        return text if is_text else int(text.replace("_", ""))
    if (
        Decimal in types
        and _FRACTION.fullmatch(text)
        and Decimal(text) != Decimal(repr(float(text)))
    ):
        return Decimal(text)
    if _EXPONENT.fullmatch(text) and not is_text:
        number = float(text)
        is_whole = number.is_integer() and abs(number) <= _EXACT_MAX
        return int(number) if is_whole and int in types else number
    is_number = guess == "int" or (guess == "float" and not is_text)
    return _constructed(node) if is_number else text


def scalar_slips(
    node: yaml.ScalarNode, value: object, use: ScalarUse | None, rest: str, *, is_json: bool
) -> Iterator[str]:
    """Describe the probable mistakes in a valid value. ``rest`` follows it on its line."""
    text: str = node.value
    if use is ScalarUse.LABEL and not isinstance(value, str) and str(value).lower() != text.lower():
        yield f"YAML reads the value as {str(value).lower()}; to keep its spelling, quote it"
    if not isinstance(value, str):
        return
    if use is ScalarUse.QUERY and (hint := query_hint(text)):
        yield hint
    elif node.style not in ("|", ">") and (slip := pasted_value_slip(text)):
        yield f"the value has {slip}"
    if node.style == '"' and (slip := escape_slip(text, intended="\t\n\r\x1b")):
        yield f"the value has {slip}"
    is_phrase = _WORDS.fullmatch(text) and _KEYWORDS.isdisjoint(text.split())
    if use is ScalarUse.QUERY and node.style == '"' and is_phrase and not is_json:
        yield (
            "YAML removes these quotes, so the query finds its words in any order; for a phrase, "
            "write '\"two words\"', and otherwise leave the quotes out"
        )
    comment = _TIGHT_COMMENT if use is ScalarUse.QUERY or " " in text else _NUMBER_SIGN
    if not node.style and comment.match(rest):
        yield "the value ends before the #, which begins a comment; to keep it, quote the value"


def _constructed(node: yaml.ScalarNode) -> Any:
    try:
        return SafeConstructor().construct_object(node)
    except ValueError, LookupError, AttributeError:
        raise ValueError(f"the value is not a valid {node.tag.removeprefix(_TAG)}") from None
