"""Groups many records by signature, and parses only one of those that must have the same."""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence

from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.columns.parsing.members.json_decoding import decode_objects
from millstream_server.logs.columns.parsing.members.json_objects import JsonObjects
from millstream_server.logs.line.core_fields import EXCEPTION
from millstream_server.logs.line.fields import ParsedLine
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS
from millstream_server.logs.line.levels import CODED_LEVELS, DEFAULT_LEVEL_KEYS, LEVEL
from millstream_server.logs.patterns.masking import premasked
from millstream_server.logs.patterns.signatures import (
    REASONS,
    Signature,
    has_plain_message,
    signature_of,
)
from millstream_server.storage.batches.kafka_records import Fields

_DETAILS = [name for field in (EXCEPTION, *REASONS) for name in field.names]
_KNOWN_BYTES_MAX = 8 << 20
_ENTRY_BYTES = 500


class BulkSignatures:
    """Remembers the signature for each combination of the members on which it depends."""

    def __init__(self) -> None:
        # None: the members do not determine the signature.
        self._known: dict[Hashable, dict[Hashable, Signature | None]] = defaultdict(dict)
        self._known_bytes = 0

    def groups(self, records: Sequence[Fields]) -> Iterator[tuple[Signature, list[int]]]:
        """Yield signatures with the indexes of their records. A signature may occur again."""
        if self._known_bytes > _KNOWN_BYTES_MAX:
            self._known.clear()
            self._known_bytes = 0
        objects, decoded = decode_objects([record[3] or b"" for record in records])
        rows: list[int] = decoded.tolist()
        left = [] if len(rows) == len(records) else list(set(range(len(records))).difference(rows))
        inputs = [*_level_inputs(objects), *_inputs(objects)]
        if any(records[row][4] for row in rows):
            inputs.append(("headers", [_exception_headers(records[row]) for row in rows]))
        alike = defaultdict(list)
        keys = zip(*(values for _, values in inputs), strict=True) if inputs else [()] * len(rows)
        for row, key in zip(rows, keys, strict=True):
            alike[key].append(row)
        known = self._known[tuple(origin for origin, _ in inputs)]
        for key, group in alike.items():
            if key not in known:
                line = ParsedLine("", *records[group[0]][2:])
                known[key] = signature_of(line) if has_plain_message(line) else None
                self._known_bytes += _ENTRY_BYTES + len(line.text)
            signature = known[key]
            if signature:
                yield signature, group
            else:
                left += group
        for row in left:
            yield signature_of(ParsedLine("", *records[row][2:])), [row]


def _level_inputs(objects: JsonObjects) -> Iterator[tuple[Hashable, Sequence[Hashable]]]:
    yield from objects.places([*LEVEL.names, *CODED_LEVELS])
    for key in filter(objects.keys.__contains__, DEFAULT_LEVEL_KEYS):
        yield key, [value is not MISSING and bool(value) for value in objects.values(key)]


def _inputs(objects: JsonObjects) -> Iterator[tuple[Hashable, Sequence[Hashable]]]:
    """Yield the origin and the values of each input other than those of the level."""
    yield from objects.places(_DETAILS)
    for key in filter(objects.keys.__contains__, MESSAGE_KEYS):
        texts = objects.values(key)
        if objects.types(key) != {str}:
            yield (key, "is text"), [type(text) is str for text in texts]
            texts = [text if type(text) is str else "" for text in texts]
        yield key, premasked(texts)
    for _, keys, row in KEYED_ROWS:
        if keys <= objects.keys:  # A possible wrapper equals no other line.
            members = zip(*map(objects.values, keys), strict=True)
            yield row.keys, [MISSING in values or object() for values in members]


def _exception_headers(record: Fields) -> Hashable:
    return tuple([header for header in record[4] if header[0] in EXCEPTION.header_names])
