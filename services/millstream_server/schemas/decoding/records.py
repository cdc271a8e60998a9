"""Decodes the key and the value of one record."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol
from uuid import UUID

import msgspec

from millstream.record.schema_ids import (
    KEY_SCHEMA_HEADER,
    VALUE_SCHEMA_HEADER,
    SchemaKey,
    WireFormatError,
    has_prefix,
    unframe,
)
from millstream_server.logs.masking.binary import is_binary
from millstream_server.schemas.decoding.decoder import Decoder
from millstream_server.schemas.decoding.limits import TextBudget
from millstream_server.schemas.decoding.resolving import Resolver

_Headers = Sequence[tuple[str, bytes | None]]

# The keys of Kafka's LongSerializer, and binary UUIDs, often begin like a prefix.
BINARY_KEY_BYTES = 8, 16


class Decoders(Protocol):
    """Finds schemas, as ``Schemas`` does."""

    def decoder(self, key: SchemaKey) -> Decoder | None:
        """Return the decoder for an id or a GUID, or None if it is unknown."""


class DecodedPart(NamedTuple):
    """A key or value. It has a text or a problem if it names a schema, and neither otherwise."""

    text: bytes | None = None
    #: Zero for an unknown GUID.
    schema_id: int = 0
    problem: str = ""
    #: The id or GUID that is not registered. Without a problem, the part looks like a log line
    #: after stray zeros or like a binary key, and names a schema only if that id is registered
    #: later.
    unknown: SchemaKey | None = None
    #: The text with only the fields of the writer's schema, if a resolver has changed it.
    written: bytes | None = None

    @property
    def names_schema(self) -> bool:
        """True if the part has a text or a problem."""
        return self.text is not None or bool(self.problem)


class DecodedRecord(NamedTuple):
    """A record of which at least one part names a schema."""

    key: DecodedPart
    value: DecodedPart


_PLAIN = DecodedPart()


def decode_record(
    key: bytes | None,
    value: bytes | None,
    headers: _Headers,
    schemas: Decoders,
    resolver: Resolver | None = None,
) -> DecodedRecord | None:
    """Return None if neither part names a schema. Raises only what ``schemas`` raises."""
    of_value = decode_part(
        value, headers, VALUE_SCHEMA_HEADER, schemas, TextBudget(), False, resolver
    )
    is_alone = not of_value.names_schema
    of_key = decode_part(key, headers, KEY_SCHEMA_HEADER, schemas, TextBudget(), is_alone, resolver)
    decoded = DecodedRecord(of_key, of_value)
    return decoded if decoded.key.names_schema or decoded.value.names_schema else None


def decode_part(
    data: bytes | None,
    headers: _Headers,
    header_name: str,
    schemas: Decoders,
    budget: TextBudget,
    is_alone: bool = False,
    resolver: Resolver | None = None,
) -> DecodedPart:
    """Decode a key or a value. ``header_name`` is the header that can name its schema.
    ``is_alone`` is True for a key whose value names no schema. Without a ``resolver``, the text has
    only the fields of the writer's schema."""
    has_header = bool(headers) and dict(headers).get(header_name) is not None
    if data is None or not (has_header or has_prefix(data)):
        return _PLAIN
    try:
        framed = unframe(data, headers, header_name)
    except WireFormatError as error:
        return DecodedPart(problem=str(error))
    key = framed.schema
    if not (key or has_header):  # No schema has the id 0.
        return _PLAIN
    decoder = schemas.decoder(key)
    if decoder is None:
        is_binary_key = is_alone and len(data) in BINARY_KEY_BYTES
        if has_header or (is_binary(data, is_log_topic=True) and not is_binary_key):
            return _unregistered(key)
        return DecodedPart(unknown=key)
    allowance = budget.allowance(len(data))
    is_key = header_name == KEY_SCHEMA_HEADER
    try:
        written = text = decoder.text(framed, allowance)
        if resolver is not None:
            text = resolver.resolved(text, decoder.schema, framed, allowance.limit, is_key=is_key)
    except ValueError as error:
        budget.spend(allowance, 0)
        return DecodedPart(None, decoder.schema.id, str(error))
    budget.spend(allowance, len(text))
    if text is not written:
        return DecodedPart(text, decoder.schema.id, written=written)
    if is_key:
        text = _bare(text)
    # This runs for every record, and a named tuple's own constructor is slow.
    return tuple.__new__(DecodedPart, (text, decoder.schema.id, "", None, None))


def _unregistered(key: SchemaKey) -> DecodedPart:
    schema_id, name = (key, str(key)) if isinstance(key, int) else (0, str(UUID(bytes=key)))
    return DecodedPart(None, schema_id, f"the schema {name} is not registered", key)


def _bare(text: bytes) -> bytes:
    """Remove the quotes of a single string."""
    if text.startswith(b'"'):
        with suppress(msgspec.DecodeError):  # JSON can escape half of a surrogate pair.
            return msgspec.json.decode(text, type=str).encode()
    return text
