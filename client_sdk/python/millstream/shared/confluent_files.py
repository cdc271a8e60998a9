"""The Protobuf files of Confluent that a registry and its clients know without a reference."""

from functools import cache

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)

DESCRIPTOR_FILE = "google/protobuf/descriptor.proto"
_Field = FieldDescriptorProto


@cache
def confluent_files() -> dict[str, bytes]:
    """Return the files that Confluent's serializers import without a reference."""

    def field(name: str, number: int, kind: str, *, repeated: bool = False) -> _Field:
        label = _Field.LABEL_REPEATED if repeated else _Field.LABEL_OPTIONAL
        declared = _Field(name=name, number=number, label=label)
        if kind.startswith("."):
            declared.type, declared.type_name = _Field.TYPE_MESSAGE, kind
        else:
            declared.type = _Field.Type.Value(f"TYPE_{kind.upper()}")
        return declared

    def message(name: str, /, **kinds: str) -> DescriptorProto:
        fields = [field(key, number, kinds[key]) for number, key in enumerate(kinds, 1)]
        return DescriptorProto(name=name, field=fields)

    entry = message("ParamsEntry", key="string", value="string")
    entry.options.map_entry = True
    meta = message("Meta", doc="string")
    meta.nested_type.append(entry)
    meta.field.append(field("params", 2, ".confluent.Meta.ParamsEntry", repeated=True))
    meta.field.append(field("tags", 3, "string", repeated=True))
    meta.field.append(field("rules", 4, ".confluent.Rule", repeated=True))
    rule = message("Rule", name="string", doc="string", expr="string", sql="string")
    options = []
    for target in ("file", "message", "field", "enum", "enum_value"):
        option = field(f"{target}_meta", 1088, ".confluent.Meta")
        option.extendee = f".google.protobuf.{target.title().replace('_', '')}Options"
        options.append(option)
    files = {
        "confluent/meta.proto": FileDescriptorProto(
            package="confluent",
            dependency=[DESCRIPTOR_FILE],
            message_type=[meta, rule],
            extension=options,
        ),
        "confluent/type/decimal.proto": FileDescriptorProto(
            package="confluent.type",
            message_type=[message("Decimal", value="bytes", precision="uint32", scale="int32")],
        ),
        "confluent/types/decimal.proto": FileDescriptorProto(
            dependency=["confluent/type/decimal.proto"], public_dependency=[0]
        ),
        "confluent/type/variant.proto": FileDescriptorProto(
            package="confluent.type",
            message_type=[message("Variant", metadata="bytes", value="bytes")],
        ),
    }
    for file in files.values():
        file.syntax = "proto3"
    return {name: file.SerializeToString() for name, file in files.items()}
