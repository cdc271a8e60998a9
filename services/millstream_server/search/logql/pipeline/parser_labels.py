"""The fields of users' parsers, as labels.

Such a label has the lowest precedence: ``| status >= 500`` reads it only if neither the stream, the
metadata nor a stage such as ``| logfmt`` gives the line a ``status``. It distinguishes series only
where ``by``, ``keep`` or ``label_format`` names it, so a new parser splits no existing chart.

A label that Millstream has added does not hide a field, which becomes ``NAME_extracted`` instead.
"""

from collections.abc import Iterable

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import (
    ADDED_LABELS,
    EXTRACTED,
    is_added_label,
    sanitized,
)

_RESERVED_PREFIX = "__"


def labels_by_field(fields: Iterable[str]) -> dict[str, str]:
    """Return the label for each field. Of two fields with the same label, the later one applies."""
    labels = {field: sanitized(field) for field in sorted(fields)}
    return {field: name for field, name in labels.items() if not name.startswith(_RESERVED_PREFIX)}


def parser_labels_of(
    line: ParsedLine, labels: dict[str, str], stream: dict[str, str]
) -> dict[str, str]:
    """Return the values that a line's parser has found, given ``labels_by_field`` and the labels
    of its stream."""
    depth = line.parser_depth
    if depth is None:
        return {}
    fields = line.layers[depth].fields
    found = {name: fields[field] for field, name in labels.items() if field in fields}
    for name in ADDED_LABELS:
        is_hidden = name in found and stream.get(name, found[name]) != found[name]
        if is_hidden and is_added_label(name, line.headers):
            found.setdefault(name + EXTRACTED, found[name])
    return found
