"""The schemas that the restore of one topic adds to a cluster."""

from functools import reduce
from types import SimpleNamespace

import pytest

from millstream_metadata.image import Image, TopicState
from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteResponse
from millstream_server.backup.broker.restoring import topic_restore
from millstream_server.backup.restoring.topic_schemas import TopicSchemas
from millstream_server.schemas.registry import limits
from tests.fakes.schema_records import registry_of, schema_record

ORDER = schema_record(2, references=[("address-value", 1, 5)])
# The id 9 belongs to a version of orders-value that was deleted permanently.
BACKUP = registry_of(
    {"orders-value": [1, 2], "orders-key": [3], "users-value": [4], "address-value": [5, 6]},
    ORDER,
    schema_record(9),
)
EMPTY = SchemaRegistry()


def plan(name, new_name, before=EMPTY, backup=BACKUP, **configs):
    names = ("orders", "users", "address", name)
    original = Image(topic_ids=dict.fromkeys(names, b""), schemas=backup)
    topic = TopicState(name=name, topic_id=b"", internal=False, configs=configs, partitions=())
    return TopicSchemas(original, topic, new_name, before)


def restored(name, new_name, before=EMPTY, **options):
    changes = plan(name, new_name, before, **options).changes(before)
    assert [change.revision - before.revision for change in changes] == [
        *range(1, len(changes) + 1)
    ]
    return reduce(SchemaRegistry.changed, changes, before)


def versions(registry):
    return {name: [one.id for one in each.versions] for name, each in registry.subjects.items()}


def test_a_topic_brings_its_subjects_and_references_but_no_other_topics_schemas():
    registry = restored("orders", "old")
    assert versions(registry) == {"old-value": [1, 2], "old-key": [3], "address-value": [5]}
    assert sorted(registry.schemas) == [1, 2, 3, 5, 9]
    assert registry.schemas[9].first_subject == "old-value"
    assert registry.next_id == 0


async def test_all_brokers_have_the_restored_schemas_before_a_subject_does(monkeypatch):
    registry, confirmed = EMPTY, []

    async def execute(write, caller):
        nonlocal registry
        registry = registry.changed(write.change_schemas)
        return ExecuteResponse()

    async def missing_changes(context, schemas, creation):
        return schemas.changes(registry)

    async def confirm():
        confirmed.append(registry)

    monkeypatch.setattr(topic_restore, "_schema_changes", missing_changes)
    context = SimpleNamespace(cluster=SimpleNamespace(execute=execute))
    await topic_restore._add_schemas(context, confirm, plan("orders", "old"), None, None)
    assert registry == restored("orders", "old")
    assert [(each.schemas, each.subjects) for each in confirmed] == [(registry.schemas, {})]


def test_a_restore_into_the_original_adds_only_renamed_subjects():
    assert plan("orders", "orders", BACKUP).changes(BACKUP) == []
    registry = restored("orders", "old", BACKUP)
    assert registry.schemas == BACKUP.schemas
    assert versions(registry) == {**versions(BACKUP), "old-value": [1, 2], "old-key": [3]}


@pytest.mark.parametrize(
    ("name", "configs"), [("users.failed", {}), ("parked", {"dead.letter.sources": "users"})]
)
def test_a_dead_letter_topic_brings_the_schemas_of_its_source(name, configs):
    assert versions(restored(name, name, **configs)) == {"users-value": [4]}


def test_a_subject_of_no_topic_comes_with_every_topic_unless_it_was_deleted_here():
    backup = registry_of({"com.example.Order": [7]})
    assert versions(restored("users", "users", backup=backup)) == {"com.example.Order": [7]}
    deleted = registry_of({}, backup.schemas[7])
    assert restored("users", "users", deleted, backup=backup) == deleted


def test_a_shared_subject_with_other_versions_stays_as_it_is_with_a_warning():
    backup, before = (registry_of({"com.example.Order": [each]}) for each in (7, 8))
    registry = restored("users", "users", before, backup=backup)
    assert (sorted(registry.schemas), registry.subjects) == ([7, 8], before.subjects)
    [warning] = plan("users", "users", before, backup).warnings()
    assert "such as com.example.Order" in warning


@pytest.mark.parametrize(
    ("before", "conflict"),
    [
        (registry_of({"x-value": [9]}, schema_record(9, '"int"')), "the id 9"),
        (registry_of({"orders-value": [70]}), "version 1 of the subject orders-value"),
        (registry_of({"address-value": [70]}), "address-value"),
    ],
)
def test_a_conflict_is_rejected(before, conflict):
    with pytest.raises(ServiceError, match=f"conflict with this cluster's: .*{conflict}") as raised:
        plan("orders", "orders", before).changes(before)
    assert raised.value.reason == Reason.RESOURCE_ALREADY_EXISTS


def test_a_conflict_of_another_topics_id_is_only_a_warning():
    before = registry_of({"x-value": [4]}, schema_record(4, '"int"'))
    assert restored("orders", "orders", before).schemas[4] == before.schemas[4]
    [warning] = plan("orders", "orders", before).warnings()
    assert "such as 4" in warning


def test_a_restore_that_would_overfill_the_registry_is_rejected(monkeypatch):
    monkeypatch.setattr(limits, "REGISTRY_BYTES_MAX", 1000)
    with pytest.raises(ServiceError, match="the registry is full"):
        plan("orders", "orders").changes(EMPTY)


def test_the_rest_is_planned_again_after_any_piece(monkeypatch):
    monkeypatch.setattr("millstream_server.backup.restoring.pieces._PIECE_BYTES", 1)
    schemas, registry = plan("orders", "old"), EMPTY
    while changes := schemas.changes(registry):
        registry = registry.changed(changes[0])
    assert registry.revision == 8
    assert registry == restored("orders", "old")
