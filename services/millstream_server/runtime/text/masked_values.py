"""Names the values of a mask, for the broker's warnings and for the command line."""

from collections.abc import Iterable


def masked_values(
    detectors: Iterable[str], fields: Iterable[str], regexes: Iterable[str]
) -> list[str]:
    """Name each detector, field and expression of a mask."""
    return [
        *detectors,
        *(f"field {name}" for name in fields),
        *(f"regex {regex}" for regex in regexes),
    ]
