"""The one grammar of durations, times and sizes, such as ``30d`` and ``50GB``. No I/O.

The SDK, the nodes and the command line share it. A setting's name determines its unit, so that a
new setting accepts the grammar without a declaration. A plain number keeps that unit, as in Kafka.
"""

from millstream.shared.units.grammar import BYTE_UNITS, UNITS_MS, parse_duration_ms, reject_months
from millstream.shared.units.settings import (
    BYTES,
    BYTES_PER_SECOND,
    SECONDS,
    Unit,
    is_number,
    unit_of,
    without_unit,
)

__all__ = [
    "BYTES",
    "BYTES_PER_SECOND",
    "BYTE_UNITS",
    "SECONDS",
    "UNITS_MS",
    "Unit",
    "is_number",
    "parse_duration_ms",
    "reject_months",
    "unit_of",
    "without_unit",
]
