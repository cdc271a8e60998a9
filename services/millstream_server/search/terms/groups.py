"""The groups in which a line is counted, and the query for the lines of a group.

``field=value`` also accepts other readings of a line, such as a value with the punctuation after
it, or a time in another notation. A count cannot list all of these, so it has a stricter term.
"""

from millstream_server.logs.columns.cells import CellReadings
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.derived_fields.fields import PATTERN
from millstream_server.search.terms.values import (
    ABBREVIATION_LENGTH,
    abbreviated,
    digest,
    is_abbreviated,
    quoted_name,
    quoted_value,
)


def labels_of(field: LineField, line: ParsedLine) -> list[str]:
    """Return the distinct values under which a line counts. A missing field counts as empty."""
    if field.is_level:
        rank = field.read(line).rank
        if rank is not None:
            return [LEVELS[rank][0].upper()]
    texts = field.read(line).own_texts
    if len(texts) <= 1:
        return [label_for(texts[0]) if texts else ""]
    return [label_for(text) for text in {digest(text): text for text in texts}.values()]


def label_of(cell: CellReadings) -> str:
    """Return the only result of ``labels_of`` for a line with this cell."""
    return label_for(cell.value or "")


def condition_for(field: LineField, label: str) -> str:
    """Return the term that finds exactly the lines that count under a label."""
    if field.name == PATTERN and not is_abbreviated(label):
        # A group has every letter case of its label, but ``@pattern===text`` finds only one.
        label = abbreviated(label)
    sign = "=" if field.is_level and rank_of(label) is not None else "==="
    return f"{quoted_name(field.name)}{sign}{quoted_value(label)}"


def label_for(text: str) -> str:
    """Return a value, abbreviated if a response could not hold it."""
    fits = len(text) <= ABBREVIATION_LENGTH and without_surrogates(text) == text
    return text if fits else abbreviated(text)
