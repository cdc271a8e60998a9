"""The definition of one topic setting, and the parsing of its values."""

from contextlib import suppress

from msgspec import Struct

from millstream.shared.units import unit_of
from millstream.shared.wording import did_you_mean, shortened
from millstream_protocol.errors import Reason, ServiceError

INT32_MAX = 2**31 - 1
INT64_MAX = 2**63 - 1


class ConfigKey(Struct, frozen=True):
    """One setting. Its value is an integer within limits, a ratio, a boolean, one or several of the
    allowed words, or any text."""

    name: str
    default: str
    documentation: str
    # Limits of an integer, both inclusive; ``minimum`` is None for other types.
    minimum: int | None = None
    maximum: int = INT64_MAX
    # Allowed words; empty for integers.
    words: tuple[str, ...] = ()
    # True if the value is a list of words, which may be empty, separated by commas.
    several: bool = False
    # True for a number from 0 to 1.
    is_part: bool = False
    # True for a boolean.
    is_flag: bool = False
    # True if the setting is only stored and has no effect.
    is_inert: bool = False

    def parse(self, text: str) -> int | float | str:
        """Check and convert a value. A time or a size may have a unit, such as ``30d``. Raises
        ServiceError INVALID_CONFIG."""
        if self.words:
            return self._parse_words(text)
        if self.is_part:
            return self._parse_part(text)
        if self.is_flag:
            return self._parse_flag(text)
        if self.minimum is None:
            return text
        number = self._parse_integer(text)
        if not self.minimum <= number <= self.maximum:
            raise self._refusal(text, f"is not between {self.minimum} and {self.maximum}")
        return number

    def _parse_integer(self, text: str) -> int:
        with suppress(ValueError):
            return int(text.strip())
        unit = unit_of(self.name)
        if unit is None:
            raise self._refusal(text, "is not an integer")
        try:
            return int(unit.parse(text))
        except ValueError as error:
            raise self._refusal(text, str(error)) from None

    def _parse_flag(self, text: str) -> str:
        flag = text.strip().lower()
        if flag not in ("true", "false"):
            raise self._refusal(text, "is neither true nor false")
        return flag

    def _parse_words(self, text: str) -> str:
        if self.several and not text.strip():
            return ""
        chosen = [word.strip() for word in text.split(",")] if self.several else [text.strip()]
        for word in chosen:
            if word not in self.words:
                hint = did_you_mean(word, self.words)
                raise self._refusal(text, f"is not one of {', '.join(self.words)}{hint}")
        return ",".join(dict.fromkeys(chosen))

    def _parse_part(self, text: str) -> float:
        try:
            part = float(text.strip())
        except ValueError:
            raise self._refusal(text, "is not a number") from None
        if not 0 <= part <= 1:  # also for NaN
            raise self._refusal(text, "is not between 0 and 1")
        return part

    def _refusal(self, text: str, problem: str) -> ServiceError:
        shown = shortened(text, 80)
        return ServiceError(Reason.INVALID_CONFIG, f"{self.name}={shown!r} {problem}")
