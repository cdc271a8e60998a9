"""Combines the corrections of all steps from an earlier parser version to the current one.

Their union suffices, although a correction tests the cell of its own version and a file may be
older: the first step that changes a cell still sees the stored one, and so selects its line.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

from millstream_server.logs.fields.corrections import from_version_1
from millstream_server.logs.fields.corrections.correction import Correction
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet

#: Returns the corrections of a field, given the user's parsers with which the lines were read.
Step = Callable[[LineField, ParserSet], Iterable[Correction]]

#: For each earlier version, the step that leads to the next one.
STEPS: dict[int, Step] = {1: from_version_1.corrections}


def has_corrections(version: int) -> bool:
    """True if a parser version is earlier than the current one, and no step between them is
    missing."""
    return version < PARSER_VERSION and all(
        each in STEPS for each in range(version, PARSER_VERSION)
    )


@lru_cache(maxsize=256)  # The size is arbitrary.
def corrections_since(
    version: int, name: str, parsers: ParserSet = NO_PARSERS
) -> Sequence[Correction]:
    """Return the corrections of a field in all steps from a version that ``has_corrections``."""
    field = LineField(name)
    steps = (STEPS[each] for each in range(version, PARSER_VERSION))
    return tuple(correction for step in steps for correction in step(field, parsers))
