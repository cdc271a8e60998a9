"""Chooses the reader for a schema. A format's libraries are imported when it is first needed."""

from functools import lru_cache
from typing import Protocol

from millstream.record.schema_ids import Framed
from millstream.v1 import schema_service_pb2 as pb
from millstream_server.schemas.decoding.decoder import Decoder
from millstream_server.schemas.splicing.outline import MalformedError, Outline, TooLargeError

_OUTLINERS_MAX = 256


class Outliner(Protocol):
    """Reads the payloads of one schema."""

    def outline(self, framed: Framed) -> Outline:
        """Return the outline of a payload. Raises MalformedError or TooLargeError."""


def outline_of(decoder: Decoder, framed: Framed) -> Outline:
    """Like ``Outliner.outline``, with the schema of a decoder."""
    outliner = _outliner_for(decoder)
    if outliner is None:
        raise MalformedError("the schema cannot be used")
    try:
        return outliner.outline(framed)
    except RecursionError:
        raise TooLargeError from None


@lru_cache(_OUTLINERS_MAX)
def _outliner_for(decoder: Decoder) -> Outliner | None:
    schema = decoder.schema
    try:
        if schema.type == pb.SCHEMA_TYPE_AVRO:
            from millstream_server.schemas.splicing.avro import AvroOutliner

            return AvroOutliner(schema)
        if schema.type == pb.SCHEMA_TYPE_PROTOBUF:
            from millstream_server.schemas.splicing.protobuf import ProtobufOutliner

            return ProtobufOutliner(schema)
        if schema.type == pb.SCHEMA_TYPE_JSON:
            from millstream_server.schemas.splicing.json_schema import JsonOutliner

            return JsonOutliner(schema)
    except ValueError, RecursionError:
        return None
    return None
