"""Says what an Avro type means, and names it in messages."""

from avro.schema import NamedSchema, Schema, UnionSchema

from millstream.shared.avro import logical_types
from millstream_server.schemas.formats.json_text import enumeration


def logical_type(schema: Schema) -> str | None:
    """Return the logical type with its parameters, or None if decoders ignore it."""
    name = logical_types.logical_type(schema.props)
    if name == "decimal":
        return f"decimal({schema.get_prop('precision')}, {schema.get_prop('scale') or 0})"
    return name


def full_name(schema: NamedSchema) -> str:
    """Return the name of a type with its namespace, as its author would write it."""
    return str(schema.fullname).lstrip(".")


def describe(schema: Schema) -> str:
    """Name a type in a message, such as ``long (timestamp-millis)`` or ``[null, enum Color]``."""
    if isinstance(schema, UnionSchema):
        return f"[{enumeration(describe(branch) for branch in schema.schemas)}]"
    text = f"{schema.type} {full_name(schema)}" if isinstance(schema, NamedSchema) else schema.type
    logical = logical_type(schema)
    return f"{text} ({logical})" if logical else text
