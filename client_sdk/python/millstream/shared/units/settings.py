"""Finds the unit of a setting by its name, and converts values to that unit."""

from typing import NamedTuple

from millstream.shared.units.grammar import (
    BYTE_UNITS,
    CAPITAL_M,
    UNITS_MS,
    exact_duration_ms,
    size_bytes,
)

# Longer than any value that fits into 64 bits, and too short to overflow a float.
_VALUE_CHARACTERS_MAX = 100


class Unit(NamedTuple):
    """The unit of a setting's plain numbers."""

    name: str
    # What an error asks for.
    wanted: str
    # The length of one unit; 0 for sizes.
    length_ms: int = 0
    # Text that may follow a size.
    suffix: str = ""

    def parse(self, text: str, *, whole: bool = True) -> float:
        """Convert a duration or a size to this unit. The result is an int if it is a whole number,
        which ``whole`` requires. Raises ValueError, whose text continues the setting's name."""
        number = self._number(text) if len(text) <= _VALUE_CHARACTERS_MAX else None
        if number is None:
            raise ValueError(f"must be {self.wanted}, or a whole number of {self.name}")
        if number == int(number):
            return int(number)
        if whole:
            raise ValueError(f"must be a whole number of {self.name}")
        return number

    def _number(self, text: str) -> float | None:
        if not self.length_ms:
            size = text.strip().removesuffix(self.suffix)
            # Networks are measured in bits, so ``10Mb/s`` must not be read as bytes.
            return None if self.suffix and size.endswith("b") else size_bytes(size)
        if CAPITAL_M.match(text):
            raise ValueError("must use m for minutes, or days such as 30d for a month, but not M")
        duration_ms = exact_duration_ms(text)
        # Rounding removes the error of floats, as in 1.1 * 1000.
        return None if duration_ms is None else round(duration_ms / self.length_ms, 6)

    def spell(self, number: float) -> str:
        """Return a number in the largest unit that divides it, such as ``30d`` or ``64KiB``."""
        if number <= 0:
            return str(number)
        units = {unit: UNITS_MS[unit] for unit in ("d", "h", "m", "s", "ms")}
        amount = number * (self.length_ms or 1)
        for unit, size in (units if self.length_ms else BYTE_UNITS).items():
            if amount % size == 0:
                return f"{int(amount // size)}{unit}{self.suffix}"
        return str(number)


_DURATION = "a duration such as 90s, 12h or 30d"
MILLISECONDS = Unit("milliseconds", _DURATION, 1)
SECONDS = Unit("seconds", _DURATION, UNITS_MS["s"])
MINUTES = Unit("minutes", _DURATION, UNITS_MS["m"])
BYTES = Unit("bytes", "a size such as 500MB, 50GB or 1GiB")
BYTES_PER_SECOND = Unit("bytes per second", "a rate such as 500kB/s or 50MB/s", suffix="/s")
_UNITS_BY_ENDING = {
    ".ms": MILLISECONDS,
    ".seconds": SECONDS,
    ".minutes": MINUTES,
    ".bytes": BYTES,
    ".size": BYTES,
    ".memory": BYTES,
    ".bytes.per.second": BYTES_PER_SECOND,
    ".byte.rate": BYTES_PER_SECOND,
}


def unit_of(setting: str) -> Unit | None:
    """Return the unit of a setting or a quota, or None if it is neither a time nor a size. The name
    may have dots or underscores."""
    dotted = setting.replace("_", ".")
    return next((unit for end, unit in _UNITS_BY_ENDING.items() if dotted.endswith(end)), None)


def is_number(text: str) -> bool:
    """Return True for a number without a unit."""
    try:
        float(text)
    except ValueError:
        return False
    return True


def without_unit(setting: str, text: str) -> str:
    """Return the value of a topic setting as brokers store it: ``2592000000`` for ``30d``. Any
    other text is returned unchanged, for the broker to validate."""
    unit = unit_of(setting)
    if unit is None or is_number(text):
        return text
    try:
        return str(unit.parse(text))
    except ValueError:
        return text
