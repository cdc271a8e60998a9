"""The decoder of one registered schema, in any format."""

from collections.abc import Callable
from functools import cached_property

import msgspec

from millstream.record.schema_ids import Framed
from millstream.v1 import schema_service_pb2 as pb
from millstream_server.schemas.decoding.limits import Allowance
from millstream_server.schemas.formats.model import SchemaSource

_Text = Callable[[Framed, Allowance], bytes]
_check_json = msgspec.json.Decoder(msgspec.Raw).decode


class RegisteredSchema(SchemaSource, frozen=True, kw_only=True):
    """A schema with its id, and with everything that it refers to."""

    id: int
    #: A ``SchemaType``.
    type: int


class Decoder:
    """Compiles its schema for the first payload."""

    def __init__(self, schema: RegisteredSchema) -> None:
        self.schema = schema

    def text(self, framed: Framed, allowance: Allowance) -> bytes:
        """Return the JSON text of a payload. Raises ValueError with the reason."""
        try:
            text = self._text(framed, allowance)
        except RecursionError:
            raise ValueError("it is nested too deeply") from None
        if len(text) > allowance.limit:
            allowance.exceed()
        return text

    @cached_property
    def _text(self) -> _Text:
        try:
            return _compile(self.schema)
        except RecursionError, OverflowError:
            problem = "its schema is nested too deeply"
        except ImportError:  # A command can run without the server's libraries.
            problem = "decoding it needs a library: pip install 'millstream[avro]'"
        except ValueError as error:
            problem = str(error)
        except Exception as error:  # noqa: BLE001 - one schema must not fail a whole scan
            problem = f"its schema cannot be used: {error!r}"

        def fail(framed: Framed, allowance: Allowance) -> bytes:
            raise ValueError(problem)

        return fail


def _compile(schema: RegisteredSchema) -> _Text:
    if schema.type == pb.SCHEMA_TYPE_AVRO:
        from millstream_server.schemas.decoding.avro import AvroText

        return AvroText(schema)
    if schema.type == pb.SCHEMA_TYPE_PROTOBUF:
        from millstream_server.schemas.decoding.protobuf import ProtobufText

        return ProtobufText(schema)
    if schema.type == pb.SCHEMA_TYPE_JSON:
        return _json_text
    raise ValueError("its schema's type needs a newer version of Millstream")


def _json_text(framed: Framed, allowance: Allowance) -> bytes:
    """The payload is its own text. It is not validated against the schema."""
    try:
        _check_json(framed.rest.decode())
    except UnicodeDecodeError, msgspec.DecodeError:
        raise ValueError("it is not JSON in UTF-8") from None
    return framed.rest
