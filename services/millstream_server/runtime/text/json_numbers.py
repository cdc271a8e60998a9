"""Writes the numbers that JSON lacks."""

import json
import math


def json_number(number: float | None) -> float | str | None:
    """Return an infinity or NaN by its name, as in a decoded event, because null would hide it."""
    return json.dumps(number) if isinstance(number, float) and not math.isfinite(number) else number
