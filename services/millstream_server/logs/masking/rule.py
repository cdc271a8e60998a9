"""The definition of a mask."""

from msgspec import Struct

from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.expressions import compile_expression, without_anchors

# With these limits, the query for a mask is within the limits of a query.
FIELDS_MAX = 32
FIELD_LENGTH_MAX = 64
REGEXES_MAX = 6
REGEX_LENGTH_MAX = 500
_FIELD_PARTS_MAX = 8
# RE2 takes up to a millisecond to parse each of these.
_UNICODE_CLASSES_MAX = 16
#: The part for which a mask rejects a record, if it would change the key in a compacted topic.
COMPACTED_KEY_PART = "key in a compacted topic"


class MaskRule(Struct, frozen=True):
    """The values that one policy replaces."""

    #: The name of the policy, which each replacement repeats.
    name: str
    detectors: tuple[str, ...] = ()
    fields: tuple[str, ...] = ()
    regexes: tuple[str, ...] = ()
    #: Empty unless a replacement ends with a hash of the value.
    hash_key: bytes = b""

    @property
    def names_fields(self) -> bool:
        """True if it names a field that may be within a key or a value."""
        return any(not field.startswith("headers.") for field in self.fields)

    def __repr__(self) -> str:
        return f"MaskRule({self.name!r})"


def check_rule(rule: MaskRule) -> None:
    """Raise ValueError unless a rule is valid. Its name is not checked."""
    known = ", ".join(DETECTORS)
    if not (rule.detectors or rule.fields or rule.regexes):
        raise ValueError(
            f"a mask needs a detector, a field or a regular expression; the detectors are {known}"
        )
    for name in rule.detectors:
        if name not in DETECTORS:
            raise ValueError(f"{name[:100]!r} is not a detector; the detectors are {known}")
    if len(rule.fields) > FIELDS_MAX:
        raise ValueError(f"a mask has at most {FIELDS_MAX} fields")
    for name in rule.fields:
        _check_field(name)
    if len(rule.regexes) > REGEXES_MAX:
        raise ValueError(f"a mask has at most {REGEXES_MAX} regular expressions")
    joined = "".join(rule.regexes)
    if joined.replace("\\\\", "").lower().count("\\p") > _UNICODE_CLASSES_MAX:
        raise ValueError(f"a mask has at most {_UNICODE_CLASSES_MAX} Unicode classes such as \\pL")
    for number, expression in enumerate(rule.regexes, 1):
        _check_expression(expression, f" {number}" if len(rule.regexes) > 1 else "")


def _check_field(name: str) -> None:
    parts = name.split(".")
    if len(name) > FIELD_LENGTH_MAX or len(parts) > _FIELD_PARTS_MAX:
        raise ValueError(
            f"the name of a field has at most {FIELD_LENGTH_MAX} characters and "
            f"{_FIELD_PARTS_MAX} parts"
        )
    if not all(map(str.strip, parts)) or not name.isprintable() or set(name) & set("\"'\\*="):
        raise ValueError(
            f"{name!r} is not the name of a field, such as password or user.email; "
            "a name has no quote, backslash, = or wildcard"
        )


def _check_expression(expression: str, number: str) -> None:
    if len(expression) > REGEX_LENGTH_MAX:
        raise ValueError(
            f"the regular expression{number} has more than {REGEX_LENGTH_MAX} characters"
        )
    try:
        compile_expression(expression)
        anywhere = compile_expression(without_anchors(expression), has_groups=False)
    except ValueError as error:
        raise ValueError(f"the regular expression{number} is not valid in RE2: {error}") from None
    if anywhere.search(b""):
        raise ValueError(
            f"the regular expression{number} matches the empty text; "
            "require at least one character, for example with + instead of *"
        )
