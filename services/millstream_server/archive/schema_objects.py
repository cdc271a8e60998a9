"""The JSON documents with which other programs decode archived records. This module is pure.

docs/reference/archive-format.md describes them. No node reads them, and nothing deletes them.
"""

from uuid import UUID

from msgspec import Struct

from millstream.v1.schema_service_pb2 import SchemaType
from millstream_metadata.schemas import content_of
from millstream_protocol.v1.schema_record_pb2 import SchemaRecord
from millstream_server.archive.manifests.format import StoredDocument, encode


class _Reference(Struct, frozen=True):
    name: str
    id: int


class _SchemaDocument(StoredDocument, frozen=True, kw_only=True):
    id: int
    guid: UUID
    type: str
    schema: str
    references: list[_Reference]
    descriptor: bytes | None
    first_subject: str


def schemas_folder(root: str) -> str:
    """Return the folder of the documents."""
    return f"{root}/schemas"


def schema_name(schema_id: int) -> str:
    """Return the name of a schema's document."""
    return f"{schema_id}.json"


def encode_schema(record: SchemaRecord) -> bytes:
    """Return a schema's document."""
    content = content_of(record)
    references = zip(content.schema.references, record.reference_ids, strict=True)
    document = _SchemaDocument(
        id=record.id,
        guid=UUID(bytes=record.guid),
        type=SchemaType.Name(record.type).removeprefix("SCHEMA_TYPE_"),
        schema=content.schema.text,
        references=[_Reference(reference.name, each) for reference, each in references],
        descriptor=content.descriptor or None,
        first_subject=record.first_subject,
    )
    return encode(document)
