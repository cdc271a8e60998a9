"""Parses the options that take a size, such as ``500MB``."""

from millstream.shared.units import BYTES, Unit
from millstream_server.cli.invocation.failures import UsageError


def parse_size(option: str, text: str, minimum: int = 0, unit: Unit = BYTES) -> int:
    """Return the bytes that the value of an option stands for. Raises UsageError."""
    try:
        size = int(unit.parse(text))
    except ValueError as error:
        raise UsageError(f"{option} {error}, not {text!r}") from None
    if size < minimum:
        raise UsageError(f"{option} must be at least {unit.spell(minimum)}")
    return size
