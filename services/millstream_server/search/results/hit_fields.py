"""The fields that a hit reports in addition to its core fields. No I/O."""

from collections.abc import Sequence

from millstream_server.logs.derived_fields.extractions import Extraction, extracted_names
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.core_fields import CORE_NAMES
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.text import without_surrogates

_ALL = "*"


def values_of(
    line: ParsedLine, names: Sequence[str], extractions: tuple[Extraction, ...]
) -> dict[str, str]:
    """Return the value of each named field that a line has. ``*`` stands for all its own and
    extracted fields. Several values are joined with commas, except that a core field has only the
    value that is displayed."""
    if _ALL in names:
        names = sorted({*names, *CORE_NAMES, *line.names(), *extracted_names(extractions)})
    values = {}
    for name in names:
        value = _value_of(field_for(name, extractions), line)
        if value is not None:
            values[without_surrogates(name)] = str(without_surrogates(value))
    return values


def _value_of(field: LineField, line: ParsedLine) -> str | None:
    values = field.read(line)
    if len(values.own) <= 1 or field.name in CORE_NAMES:
        return values.main_text
    return ", ".join(values.listed_texts) if values.exists(with_mentions=False) else None
