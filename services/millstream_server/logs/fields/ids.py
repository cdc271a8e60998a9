"""The IDs that link the lines of one trace or request.

``id_names.json`` has the usual names of their fields, the most reliable first. The name
``trace_id`` also stands for its aliases in the table of formats.
"""

import json
from pathlib import Path

from millstream_server.logs.fields.constant_ids import is_constant_id
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.possible_names import possible_names

_NAMES: dict[str, list[str]] = json.loads(Path(__file__).with_name("id_names.json").read_bytes())
ID_NAMES = (*_NAMES["trace_id"], *_NAMES["request_id"])
# The first name is a core field, which is shown anyway.
_SHOWN_FIELDS = tuple(map(LineField, [*_NAMES["request_id"], *_NAMES["trace_id"][1:]]))


def normalized_id(text: str | None) -> str | None:
    """Return an ID in lower case and without hyphens, or None for a placeholder."""
    return None if not text or is_constant_id(text) else text.lower().replace("-", "")


def request_id_of(line: ParsedLine) -> str | None:
    """Return the ID of a line's request, or else a trace ID that is not a core field."""
    names = possible_names(line)
    texts = (field.read(line).main_text for field in _SHOWN_FIELDS if field.name in names)
    return next(filter(normalized_id, texts), None)
