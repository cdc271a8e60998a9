"""The metadata writes that import a backup point."""

from itertools import islice
from random import Random

import pytest
from msgspec.structs import replace

from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.export import export_metadata
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from millstream_raft.consensus import ENTRY_BYTES_MAX
from millstream_server.archive.backup_objects.names import MANIFEST, new_stem
from millstream_server.archive.backup_objects.point import BackupPoint, PartitionBackup, TopicBackup
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.backup.restoring.cluster import ClusterImport
from millstream_server.backup.restoring.topics import LEADER_EPOCH_STEP, PointRestore
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute
from tests.fakes.schema_records import change_of, schema_record

DAY_MS = 86_400_000
RESTORES = ClusterDefaults(restores=True, auto_create_topics=True)
ORDERS, ERASURES = images.topic_id(1), images.topic_id(2)
SCHEMAS = change_of({"orders-value": [7, 8]})
SCHEMAS.next_id, SCHEMAS.settings.compatibility = 9, 1


def empty(retention_ms=DAY_MS):
    image = images.image_with(1)
    report = {"node_id": 1, "settings": [{"name": "log.retention.ms", "value": retention_ms}]}
    return images.after(image, images.raise_version(image), images.command(report_retention=report))


def original(*commands):
    topic = {"assignments": [{"replica_ids": [1]}], "min_isr": 1, "flush_mode": "fsync"}
    orders = {"name": "orders", "topic_id": ORDERS, "configs": {"retention.ms": str(DAY_MS)}}
    erasures = {"name": "__erasures", "topic_id": ERASURES, "internal": True}
    destination = {"name": "oncall", "url": "http://127.0.0.1/hunter2"}
    return images.after(
        empty(30 * DAY_MS),
        images.command(add_topic=topic | orders),
        images.command(add_topic=topic | erasures),
        images.command(change_security={"credentials": [{"user": "ann", "mechanism": 1}]}),
        images.command(change_catalog={"revision": 1, "destinations": [destination]}),
        images.command(change_schemas=SCHEMAS),
        *commands,
    )


def plan_of(image, age_ms=0, backups=()):
    offsets = {"start_offset": 0, "log_start_offset": 1, "end_offset": 2}
    backup = PartitionBackup(partition=0, manifest=ObjectRef("m", 1, 1), erasure=1, **offsets)
    topics = tuple(
        TopicBackup(name=topic.name, topic_id=topic_id.hex(), partitions=backups or (backup,))
        for topic_id, topic in image.topics.items()
    )
    metadata = export_metadata(image)
    point = BackupPoint(cluster_id="c", sequence=1, cut_ms=0, metadata=metadata, topics=topics)
    return ClusterImport(PointRestore("file:///b", "c/r", point, age_ms))


def imported(plan, image=None, steps=None):
    image = image or empty()
    for request in islice(plan.requests(image), steps):
        commands = decide(image, request, topic_id=bytes(16), defaults=RESTORES).commands
        assert sum(command.ByteSize() for command in commands) < 0.9 * ENTRY_BYTES_MAX
        image, _ = execute(image, request, defaults=RESTORES)
    return image


@pytest.mark.parametrize(("version", "query"), [(17, "case=<any> a=b"), (18, "a=b")])
def test_the_queries_of_a_backup_keep_their_meaning(version, query):
    searches = {"revision": 2, "searches": [{"name": "s", "query": "a=b"}]}
    image = replace(original(images.command(change_catalog=searches)), metadata_version=version)
    assert imported(plan_of(image)).catalog.searches["s"].query == query


@pytest.mark.parametrize("steps", range(9))
def test_an_interrupted_import_admits_no_other_topic_and_can_be_resumed(steps):
    plan = plan_of(original())
    partial = imported(plan, steps=steps)
    with pytest.raises(ServiceError, match="being restored"):
        execute(partial, ExecuteRequest(auto_create_topic={"name": "a"}), defaults=RESTORES)
    image = imported(plan, partial)
    assert not image.awaits_import
    assert (image.topic_ids, image.security) == (original().topic_ids, original().security)
    assert image.topics[ORDERS].configs == original().topics[ORDERS].configs
    assert image.partition(ORDERS, 0).leader_epoch == LEADER_EPOCH_STEP
    assert image.backups.source(ORDERS, 0).start_offset == 1
    assert image.retention.applied() == {"log.retention.ms": 30 * DAY_MS}
    assert image.catalog.destinations["oncall"].url == ""
    assert replace(image.schemas, revision=1) == replace(
        original().schemas, next_id=0, next_id_epoch=0
    )


def test_the_retention_of_an_old_backup_is_extended_by_its_age_with_a_warning():
    plan = plan_of(original(), 100 * DAY_MS)
    image = imported(plan)
    assert image.retention.applied() == {"log.retention.ms": 130 * DAY_MS}
    assert image.topics[ORDERS].configs["retention.ms"] == str(101 * DAY_MS)
    assert sum("extended" in warning for warning in plan.warnings()) == 2


def test_a_restored_cluster_repeats_the_erasures_before_the_cut_that_a_manifest_lacks():
    erasures = [
        {"erasure": {"erasure_id": bytes([end]), "topic_ids": [ORDERS], "log_end_offset": end}}
        for end in (1, 2, 3)
    ]
    image = original(*(images.command(change_backups=erasure) for erasure in erasures))
    state = imported(plan_of(image)).backups
    assert state.last_erasure == 2
    assert [erasure.number for erasure in state.pending_erasures()] == [2]


def test_more_users_than_fit_into_one_entry_are_imported():
    users = [{"user": f"u{n}", "mechanism": 1, "salt": bytes(1000)} for n in range(1500)]
    image = original(images.command(change_security={"credentials": users}))
    assert imported(plan_of(image)).security == image.security


def test_a_large_schema_does_not_share_an_entry():
    records = [schema_record(number) for number in (1, 2, 3)]
    for record, size in zip(records, (250_000, 900_000, 250_000), strict=True):
        record.content = bytes(size)
    image = original(images.command(change_schemas={"revision": 2, "schemas": records}))
    assert imported(plan_of(image)).schemas.schemas == image.schemas.schemas


def test_the_names_of_former_local_users_are_imported():
    change = {"acls": [{"principal": "User:former"}], "local_names": ["former"]}
    image = original(images.command(change_security=change))
    assert imported(plan_of(image)).security.local_names == {"former"}


@pytest.mark.slow
def test_the_largest_topic_with_five_replicas_fits_into_one_entry():
    node_ids, count, big = list(range(1001, 1006)), RESTORES.topic_partition_count_max, 10**12
    topic = {"name": "wide", "topic_id": ORDERS, "min_isr": 1, "flush_mode": "fsync"}
    topic["assignments"] = [{"replica_ids": node_ids}] * count
    image = images.image_with(*node_ids)
    image = images.after(image, images.raise_version(image))
    sizes = dict.fromkeys(("start_offset", "log_start_offset", "end_offset", "size_bytes"), big)
    names = [f"{new_stem(1, Random(number))}{MANIFEST}" for number in range(count)]
    backups = tuple(
        PartitionBackup(partition=number, manifest=ObjectRef(name, 50_000, 1), **sizes)
        for number, name in enumerate(names)
    )
    plan = plan_of(images.after(image, images.command(add_topic=topic)), backups=backups)
    assert [each.manifest.name for each in imported(plan, image).backups.sources.values()] == names


def test_the_end_offsets_of_many_topics_are_imported_in_several_entries(monkeypatch):
    monkeypatch.setattr("millstream_server.backup.restoring.pieces._PIECE_BYTES", 1)
    plan = plan_of(original())
    assert max(len(each.change_backups.origin.ends) for each in plan.requests(empty())) == 1
    ends = imported(plan, imported(plan, steps=3)).backups.origin.ends
    assert sorted((each.topic_id, *each.end_offsets) for each in ends) == [
        (ORDERS, 2),
        (ERASURES, 2),
    ]
