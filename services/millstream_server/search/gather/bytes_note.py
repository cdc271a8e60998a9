"""Notes that a search for words does not read the fields of bytes. No I/O.

The decoded text has such a field in Base64, and the index of a sealed segment has only that text.
"""

import re
from collections.abc import Iterable
from functools import lru_cache

from millstream.v1 import schema_service_pb2 as pb
from millstream_metadata.schemas import SchemaRegistry, content_of, topic_of
from millstream_protocol.v1.schema_record_pb2 import SchemaRecord
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.language.parser import parse_query
from millstream_server.search.terms.operators import leaves_of
from millstream_server.search.terms.screen_text import ScreenText
from millstream_server.search.terms.words import Words

# The broker's own process imports no format library, and a note needs no exact parser.
_AVRO_LOGICAL_TYPE = re.compile(r'\{(?=[^{}]*"logicalType")[^{}]*+\}')
_BYTES_FIELD: dict[int, re.Pattern[str]] = {
    pb.SCHEMA_TYPE_AVRO: re.compile(
        r'(?:\A|"(?:type|items|values)"\s*:|[\[,])\s*"(?:bytes|fixed)"(?!\s*:)'
    ),
    pb.SCHEMA_TYPE_PROTOBUF: re.compile(r"\b(?:bytes|BytesValue)(?:\s*>\s*|\s+)\w+\s*="),
}
_CACHED_SCHEMAS_MAX = 4096


def bytes_notes(query: str, topics: Iterable[str], registry: SchemaRegistry) -> list[str]:
    """Return a sentence if a valid query has words, and a topic's subject has a field of bytes."""
    term = parse_query(query) if registry.subjects else None
    if term is None or not any(isinstance(leaf, Words | ScreenText) for leaf in leaves_of(term)):
        return []
    searched = set(topics)
    for name, subject in registry.subjects.items():
        ids = (version.id for version in subject.versions)
        if (topic := topic_of(name)) in searched and _has_bytes(registry, ids):
            return [
                f"A search for words does not read the fields of bytes in {as_code(topic)}. To "
                'find a text there, search for `secret_regex=<"TEXT">`. An erasure always reads '
                "these fields."
            ]
    return []


def _has_bytes(registry: SchemaRegistry, ids: Iterable[int]) -> bool:
    """True if any of some schemas, or one that they refer to, has a field of bytes."""
    pending = list(ids)
    seen = set(pending)
    while pending:
        record = registry.schemas[pending.pop()]
        if _declares_bytes(record.type, record.content):
            return True
        pending += set(record.reference_ids) - seen
        seen.update(record.reference_ids)
    return False


@lru_cache(_CACHED_SCHEMAS_MAX)
def _declares_bytes(schema_type: int, content: bytes) -> bool:
    if schema_type not in _BYTES_FIELD:
        return False
    text = content_of(SchemaRecord(content=content)).schema.text
    return _BYTES_FIELD[schema_type].search(_AVRO_LOGICAL_TYPE.sub("", text)) is not None
