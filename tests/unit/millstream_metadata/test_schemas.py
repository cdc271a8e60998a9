"""The schema registry's part of the metadata."""

import pytest

from millstream_metadata.commands.apply import apply_entry, encode_entry
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.image_codec import CorruptImageError, decode_image, encode_image
from millstream_metadata.schemas import SchemaRegistry, topic_of
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from millstream_protocol.v1.metadata_command_pb2 import ImageSnapshot
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas, SchemaRecord
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute
from tests.fakes.schema_records import change_of, registry_of, schema_record, subject_record

INT = schema_record(7, '"int"')


def upgraded():
    image = images.image_with(1)
    return images.after(image, images.raise_version(image))


def changed(image, **fields):
    change = ChangeSchemas(revision=image.schemas.revision + 1, **fields)
    return execute(image, ExecuteRequest(change_schemas=change))[0]


def long_with_guid_of_int(schema_id):
    record = schema_record(schema_id, '"long"')
    record.guid = INT.guid
    return record


@pytest.mark.parametrize(
    ("subject", "topic"),
    [("a-b-value", "a-b"), ("a-key", "a"), ("a-com.example.A", "a"), ("com.example.A",) * 2],
)
def test_a_subject_belongs_to_a_topic(subject, topic):
    assert topic_of(subject) == topic


def test_a_snapshot_has_the_whole_registry():
    image = changed(upgraded(), schemas=[INT], next_id=8, settings={"mode": 2})
    twin = schema_record(3, '"int"')
    image = changed(image, schemas=[twin], subjects=[subject_record("a-value", 7, 3)])
    restored = decode_image(encode_image(image))
    assert restored == image
    assert encode_image(restored) == encode_image(image)
    assert (restored.schemas.next_id, restored.schemas.settings.mode) == (8, 2)
    assert restored.schemas.ids_by_guid == {INT.guid: 3}


def test_a_snapshot_with_a_corrupt_registry_is_rejected():
    with pytest.raises(CorruptImageError):
        decode_image(ImageSnapshot(schemas=b"\xff").SerializeToString())


def test_a_subject_without_versions_is_removed_but_its_schemas_stay():
    change = ChangeSchemas(revision=2, subjects=[subject_record("a-value")])
    registry = registry_of({"a-value": [7]}).changed(change)
    assert (list(registry.subjects), list(registry.schemas)) == ([], [7])


@pytest.mark.parametrize("is_same_change", [False, True])
@pytest.mark.parametrize(
    ("other", "name"), [(schema_record(7, '"long"'), "id 7"), (long_with_guid_of_int(8), "GUID")]
)
def test_no_change_gives_an_id_or_a_guid_a_second_meaning(other, name, is_same_change):
    image = upgraded() if is_same_change else changed(upgraded(), schemas=[INT])
    schemas = [INT, other] if is_same_change else [other]
    change = ChangeSchemas(revision=image.schemas.revision + 1, schemas=schemas)
    commands = [images.command(change_schemas=change)]
    applied = apply_entry(image, encode_entry(commands, controller_epoch=image.controller_epoch))
    assert applied.image is image
    assert applied.result.reason == Reason.RESOURCE_ALREADY_EXISTS
    assert name in applied.result.message


def test_a_repeated_schema_keeps_its_first_record():
    again = SchemaRecord(id=7, guid=INT.guid, digest=INT.digest, owner="User:eve")
    image = changed(changed(upgraded(), schemas=[INT]), schemas=[again])
    assert image.schemas.schemas == {7: INT}


def test_the_registry_shares_no_message_with_a_change():
    change = change_of({"a-value": [7]}, INT)
    registry = SchemaRegistry().changed(change)
    change.schemas[0].Clear()
    change.subjects[0].Clear()
    assert registry == registry_of({"a-value": [7]}, INT)


def test_a_change_of_an_older_revision_has_no_effect():
    image = changed(upgraded(), schemas=[INT])
    after, response = execute(image, ExecuteRequest(change_schemas=change_of({"a-value": [8]})))
    assert response.stale_catalog
    assert after.schemas is image.schemas


def test_other_changes_do_not_copy_the_registry():
    image = changed(upgraded(), schemas=[INT])
    assert images.after(image, images.add_topic(1, (1,))).schemas is image.schemas


def test_no_backup_is_imported_into_a_cluster_with_schemas():
    assert upgraded().awaits_import
    assert not changed(upgraded(), schemas=[INT]).awaits_import


def test_no_id_is_allocated_before_a_backup_is_imported():
    request = ExecuteRequest(change_schemas=ChangeSchemas(revision=1, schemas=[INT], next_id=8))
    with pytest.raises(ServiceError, match="being restored"):
        execute(upgraded(), request, defaults=ClusterDefaults(restores=True))
