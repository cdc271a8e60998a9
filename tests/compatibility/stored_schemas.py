"""Stores schemas of every language, with references and settings, and reads them back."""

import json
from pathlib import Path

import pytest

from millstream import (
    Admin,
    NewTopic,
    Producer,
    RejectedRecordError,
    Schema,
    SchemaReference,
    SchemaVersion,
)
from millstream.record.schema_ids import prefix
from tests.waiting import wait_until

_TOPIC = "typed"
_ADDRESS = Schema('syntax = "proto3"; message Address { string city = 1; }', "PROTOBUF")
_ORDER = Schema(
    'syntax = "proto3"; import "address.proto"; message Order { Address to = 1; }',
    "PROTOBUF",
    [SchemaReference("address.proto", "address", 1)],
)
_NAME = Schema('{"type": "enum", "name": "Name", "doc": "ü", "symbols": ["A"]}')
_SCHEMAS = (
    ("address", _ADDRESS),
    (f"{_TOPIC}-value", _ORDER),
    (f"{_TOPIC}-key", _NAME),
    ("hidden-value", Schema('{"type": "object"}', "JSON")),
    ("removed-value", Schema('"long"')),
)
_IMPORTED = SchemaVersion("imported-value", 3, 1, Schema('"string"'))


def _subjects(admin):
    return [
        [subject.name, [[one.version, one.id, one.deleted] for one in subject.versions]]
        for subject in admin.list_subjects(include_deleted=True)
    ]


def _described(admin, schema_id):
    found = admin.describe_schema(schema_id, include_removed=True)
    return [found.id, found.guid, found.schema.type, found.schema.text]


def store_schemas(address, folder: Path, stored):
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1, configs={"value.schema.required": "true"})])
        ids = [admin.register_schema(*each).version.id for each in _SCHEMAS]
        admin.import_schemas([_IMPORTED])
        admin.alter_schema_settings(compatibility="FULL")
        admin.alter_schema_settings("address", mode="READONLY")
        for subject in ("hidden-value", "removed-value"):
            admin.delete_schemas(subject)
        admin.delete_schemas("removed-value", permanent=True)
        if earlier_id := stored.get("unconfirmed_schema_id"):
            ids.append(earlier_id)
        schemas = [_described(admin, each) for each in (*ids, _IMPORTED.id)]
        stored["schemas"] = {"schemas": schemas, "subjects": _subjects(admin)}
    wait_until(lambda: len(list(folder.glob("archive/*/*/schemas/*.json"))) == len(schemas))


def check_schemas(address, folder: Path, stored):
    """Also check the archive in ``folder``, and that registering again finds the stored ids."""
    schemas = stored["schemas"]
    with Admin(bootstrap_servers=address) as admin:
        assert _subjects(admin) == stored["subjects"]
        assert [_described(admin, each[0]) for each in schemas] == schemas
        assert admin.describe_schema_settings().own.compatibility == "FULL"
        assert admin.describe_schema_settings("address").own.mode == "READONLY"
        order_id, name_id = (admin.register_schema(*each).version.id for each in _SCHEMAS[1:3])
        assert [order_id, name_id] == [each[0] for each in schemas[1:3]]
    with Producer(bootstrap_servers=address) as producer:
        producer.send_and_wait(_TOPIC, prefix(order_id, [0]))
        with pytest.raises(RejectedRecordError):
            producer.send_and_wait(_TOPIC, prefix(_IMPORTED.id))
    archived = [json.loads(path.read_bytes()) for path in folder.glob("archive/*/*/schemas/*.json")]
    rows = [[each["id"], each["guid"], each["type"], each["schema"]] for each in archived]
    assert sorted(rows) == sorted(schemas)
