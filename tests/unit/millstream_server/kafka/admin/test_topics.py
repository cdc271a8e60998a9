"""Creating topics, adding partitions and deleting topics through Kafka's protocol."""

import uuid

import pytest
import structlog
from kio.schema.errors import ErrorCode

from millstream import Admin
from millstream.testing import Cluster
from millstream_server.metadata.controller import Controller
from tests.fakes.kafka_admin import KafkaAdmin


def grow(admin, name, count, on=None, **fields):
    assignments = on and [{"broker_ids": ids} for ids in on]
    topic = {"name": name, "count": count, "assignments": assignments}
    return admin.ask("create_partitions", topics=[topic], **fields).results[0].error_code


def test_a_new_topic_is_seen_at_once_on_other_nodes_and_over_grpc(cluster, admin, coordinator):
    made = admin.create("new", configs={"retention.ms": "60000"})
    assert (made.error_code, made.num_partitions, made.replication_factor) == (0, 2, 3)
    assert [one.name for one in made.configs if one.config_source == 1] == ["retention.ms"]
    assert coordinator.topic("new").topic_id == made.topic_id
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as theirs:
        assert theirs.describe_topics(["new"])[0].configs == {"retention.ms": "60000"}
    assert admin.create("new").error_code == ErrorCode.topic_already_exists


def test_validation_changes_nothing(admin):
    made = admin.create("dry", on=[(2, 3)], validate_only=True)
    assert (made.error_code, made.topic_id, made.replication_factor) == (0, None, 2)
    assert not admin.create("dry").error_code
    assert not grow(admin, "dry", 5, validate_only=True)
    assert len(admin.replicas("dry")) == 2


def test_replicas_go_where_the_client_says(admin):
    admin.create("chosen", on=[(4, 2), (4, 3)])
    for wrong in ([(2,)], [(2, 3), (3, 4)], [(2, -3)], [(2, 9)]):
        assert grow(admin, "chosen", 3, wrong) == ErrorCode.invalid_replica_assignment
    assert not grow(admin, "chosen", 3, [(4, 3)])
    assert admin.replicas("chosen") == [(4, 2), (4, 3), (4, 3)]


def test_topics_only_grow(admin):
    admin.create("grown")
    assert not grow(admin, "grown", 4)
    assert {grow(admin, "grown", count) for count in (4, -1)} == {ErrorCode.invalid_partitions}
    assert grow(admin, "nowhere", 4) == ErrorCode.unknown_topic_or_partition
    assert len(admin.replicas("grown")) == 4


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"name": "a b"}, "invalid_topic_exception"),
        ({"num_partitions": 0}, "invalid_partitions"),
        ({"num_partitions": 2**31 - 1}, "invalid_partitions"),
        ({"replication_factor": -2}, "invalid_replication_factor"),
        ({"replication_factor": 4}, "invalid_replication_factor"),
        ({"on": [(2,)], "num_partitions": 1}, "invalid_request"),
        ({"on": [(2, 2)]}, "invalid_replica_assignment"),
        ({"on": [(2,), (2, 3)]}, "invalid_replica_assignment"),
        ({"on": [()]}, "invalid_replica_assignment"),
        ({"on": [(1,)]}, "invalid_replica_assignment"),
        (
            {"assignments": [{"partition_index": 1, "broker_ids": [2]}]},
            "invalid_replica_assignment",
        ),
        ({"configs": {"retention.ms": None}}, "invalid_config"),
        ({"configs": {"retention": "1"}}, "invalid_config"),
        (
            {"configs": {"max.compaction.lag.ms": "1", "min.compaction.lag.ms": "2"}},
            "invalid_config",
        ),
        ({"configs": {"unclean.leader.election.enable": "1"}}, "invalid_config"),
    ],
)
def test_a_wrong_topic_gets_kafkas_error_and_a_sentence(admin, fields, code):
    result = admin.create(**{"name": "wrong", **fields})
    assert (result.error_code.name, bool(result.error_message)) == (code, True)
    assert admin.topic("wrong").error_code == ErrorCode.unknown_topic_or_partition


def test_kafkas_settings_are_accepted_and_described_as_they_were_set(admin):
    given = {
        "unclean.leader.election.enable": "True",
        "segment.index.bytes": "52428800",
        "remote.storage.enable": "true",
        "message.format.version": "2.8-IV1",
        "max.compaction.lag.ms": "1000",
        "max.message.bytes": "104857600",
        "segment.ms": "100",
    }
    assert not admin.create("mirrored", configs=given).error_code
    assert admin.own_configs("mirrored") == given


def test_a_topic_that_is_named_twice_fails_alone(admin):
    topics = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in "xyx"]
    results = admin.ask("create_topics", 2, topics=topics).topics
    assert [(one.name, one.error_code.name) for one in results] == [
        ("x", "invalid_request"),
        ("y", "none"),
    ]


def test_topics_are_deleted_by_name_or_by_id(admin):
    def delete(version=None, **fields):
        return admin.ask("delete_topics", version, **fields).responses[0].error_code.name

    admin.create("by-name")
    by_id = {"topic_id": admin.create("by-id").topic_id}
    assert delete(topics=[{**by_id, "name": "by-name"}]) == "invalid_request"
    assert delete(1, topic_names=["by-name"]) == "none"
    assert delete(topics=[{"name": "by-name"}]) == "unknown_topic_or_partition"
    assert [delete(topics=[by_id]) for _ in range(2)] == ["none", "unknown_topic_id"]


def test_changes_and_refusals_are_audited_as_over_grpc(admin, monkeypatch):
    log = structlog.testing.CapturingLogger()
    monkeypatch.setattr("millstream_server.runtime.rpc.audit._log", log)
    admin.create("audited", configs={"flush.ms": "-1"})
    admin.create("audited")
    admin.ask("delete_topics", topics=[{"name": "audited"}])
    lines = [call.kwargs for call in log.calls]
    assert [(one["action"], one["result"]) for one in lines] == [
        ("CreateTopic", "refused"),
        ("CreateTopic", "done"),
        ("DeleteTopic", "done"),
    ]
    assert {one["topic"] for one in lines} == {"audited"}
    assert all(one["who"].startswith("ipv4:127.0.0.1:") for one in lines)


def new_topics(names, **fields):
    return [
        {"name": name, "num_partitions": -1, "replication_factor": -1, **fields} for name in names
    ]


def test_each_topic_of_a_request_has_its_own_result_and_audit_line(admin, monkeypatch):
    stem = uuid.uuid4().hex
    names = [f"{stem}-{number}" for number in range(8)]
    admin.create(names[1])
    topics = new_topics(names)
    topics[3]["num_partitions"] = 0
    topics[4]["replication_factor"] = 4
    topics[6]["assignments"] = [{"partition_index": 0, "broker_ids": [4, 2]}]
    errors = {1: "topic_already_exists", 3: "invalid_partitions", 4: "invalid_replication_factor"}
    log = structlog.testing.CapturingLogger()
    monkeypatch.setattr("millstream_server.runtime.rpc.audit._log", log)
    for validate_only in (True, False):
        assert admin.topic(names[0]).error_code == ErrorCode.unknown_topic_or_partition
        log.calls.clear()
        results = admin.ask("create_topics", topics=topics, validate_only=validate_only).topics
        assert [(one.name, one.error_code.name) for one in results] == [
            (name, errors.get(number, "none")) for number, name in enumerate(names)
        ]
        assert [one.num_partitions for one in results if not one.error_code] == [2, 2, 2, 1, 2]
        lines = [call.kwargs for call in log.calls]
        assert sorted((one["topic"], one["result"], one["dry_run"]) for one in lines) == [
            (name, "refused" if number in errors else "done", validate_only)
            for number, name in enumerate(names)
        ]
    assert all(admin.topic(one.name).topic_id == one.topic_id for one in results[5:])
    assert admin.replicas(names[6]) == [(4, 2)]


def test_a_topic_that_is_deleted_by_name_and_by_id_is_deleted_once(admin):
    topic_id = admin.create("twice").topic_id
    admin.create("once")
    topics = [{"name": "twice"}, {"topic_id": topic_id}, {"name": "once"}]
    results = admin.ask("delete_topics", topics=topics).responses
    assert [one.error_code.name for one in results] == ["none", "unknown_topic_id", "none"]


def test_a_request_is_one_change_of_the_metadata(monkeypatch):
    committed, commit = [], Controller.commit

    async def counting(self, commands, **options):
        committed.append(commands[0].WhichOneof("kind"))
        return await commit(self, commands, **options)

    names = list("abcde")
    grown = [{"name": name, "count": 3, "assignments": None} for name in names]
    with (
        Cluster() as cluster,
        KafkaAdmin(cluster.kafka_bootstrap) as admin,
    ):
        monkeypatch.setattr(Controller, "commit", counting)
        results = [
            *admin.ask("create_topics", topics=new_topics(names)).topics,
            *admin.ask("create_partitions", topics=grown).results,
            *admin.ask("delete_topics", topics=[{"name": name} for name in names]).responses,
        ]
    assert [(one.name, one.error_code) for one in results] == [(name, 0) for name in names * 3]
    for kind in ("add_topic", "add_partitions", "remove_topic"):
        assert committed.count(kind) == 1
