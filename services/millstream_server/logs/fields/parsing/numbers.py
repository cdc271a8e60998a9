"""The notations of numbers in queries and in lines."""

import re
from decimal import Decimal

_NUMBER = re.compile(r"-?[0-9]++(\.[0-9]++)?([eE][-+]?[0-9]++)?")
_DECIMAL = re.compile(r"-?[0-9]++\.[0-9]++")
_PADDED = re.compile(r"-?[0-9]++\.0*+[1-9][0-9]*+")
# Programs write one digit before the point. Other forms, such as 120e3 and 1e03, are more often
# hexadecimal IDs, which must not equal one another.
_SCIENTIFIC = re.compile(
    r"-?(?:[1-9](?:\.[0-9]++)?e(?:[-+][0-9]{1,3}|0|[1-9][0-9]{0,2})|0(?:\.0++)?e\+0{1,3})"
)
_NEGATIVE_ZERO = re.compile(r"-0\.0++")
_INTEGER_DIGITS_MAX = 40
#: An exponent that changes no value, and that neither a version nor a program's number has.
NUMBER_MARK = "e-00"


def number_in(text: str) -> int | float | None:
    """Return the number that a text is, in JSON's notation, or None."""
    found = _NUMBER.fullmatch(text)
    if found is None:
        return None
    return float(text) if found.lastindex or len(text) > _INTEGER_DIGITS_MAX else int(text)


def in_plain_notation(folded: str) -> str:
    """Return a number without an exponent, and without zeros at the end of its fraction. Any other
    text is returned unchanged."""
    if "e" in folded and _SCIENTIFIC.fullmatch(folded):
        folded = format(Decimal(folded), "f")
    if folded.endswith("0") and _DECIMAL.fullmatch(folded):
        return folded.rstrip("0").removesuffix(".")
    return folded


def without_padding(text: str) -> str:
    """Return 2.1 for 2.10. Any other text is returned unchanged, including 2.0."""
    return text.rstrip("0") if _is_padded(text) else str(text)


def without_zero_sign(number: str) -> str:
    """Return 0.0 for -0.0. Any other text is returned unchanged."""
    return type(number)(number[1:]) if _NEGATIVE_ZERO.fullmatch(number) else number


def marked(number: str) -> str:
    """Return 2.10e-00 for 2.10, which keeps its spelling but cannot be taken for a version. A
    very long number loses its padding instead, because its label may be abbreviated."""
    if _is_padded(number) and len(number) <= _INTEGER_DIGITS_MAX:
        return number + NUMBER_MARK
    return without_padding(number)


def unmarked(text: str) -> str:
    """Return a result of ``marked`` as it was written. Any other text is returned unchanged."""
    if text.endswith(NUMBER_MARK) and _is_padded(number := text.removesuffix(NUMBER_MARK)):
        return number
    return text


def in_group_notation(folded: str) -> str:
    """Like ``in_plain_notation``, but 2.10 is unchanged, because it may be a version."""
    return folded if _is_padded(folded) else in_plain_notation(unmarked(folded))


def _is_padded(text: str) -> bool:
    return text.endswith("0") and _PADDED.fullmatch(text) is not None


def scientific_parts(plain: str) -> list[str]:
    """Return texts of which every scientific notation of a plain number contains one."""
    if "e" in plain or not _NUMBER.fullmatch(plain):
        return []
    digits = plain.replace(".", "").strip("-0") or "0"
    first = digits[0]
    rest = digits[1:]
    exponent = Decimal(plain).adjusted()
    if rest:
        mantissa = f"{first}.{rest}"
        return [mantissa] if len(rest) > 1 else [f"{mantissa}e", f"{mantissa}0"]
    # The digit or a zero comes before the exponent, which may have a sign and leading zeros.
    negative = [f"e-{-exponent}", "e-0"] if exponent <= 0 else []
    unsigned = [f"{end}e{exponent}" for end in (first, ".0", "00")]
    return [*negative, *unsigned, "e+"] if exponent >= 0 else negative
