"""The configuration of topics and nodes, read and changed by Kafka's requests."""

import pytest

from tests.fakes.kafka_admin import BROKER, TOPIC

SET, DELETE, APPEND, SUBTRACT = range(4)


def alter(admin, name, *changes, kind=TOPIC, **fields):
    configs = [{"config_operation": how, "name": key, "value": to} for how, key, to in changes]
    resource = {"resource_type": kind, "resource_name": name, "configs": configs}
    response = admin.ask("incremental_alter_configs", resources=[resource], **fields)
    return response.responses[0].error_code.name


def replace_all(admin, name, values):
    configs = [{"name": key, "value": value} for key, value in values.items()]
    resource = {"resource_type": TOPIC, "resource_name": name, "configs": configs}
    return admin.ask("alter_configs", resources=[resource]).responses[0].error_code.name


def test_a_value_tells_where_it_comes_from(admin):
    admin.create("sources", configs={"flush.mode": "fsync"})
    found = admin.configs("sources", include_synonyms=True, include_documentation=True)
    assert [(one.source, one.value) for one in found["flush.mode"].synonyms] == [
        (1, "fsync"),
        (4, "page_cache"),
        (5, "fsync"),
    ]
    assert (found["retention.ms"].config_source, found["min.insync.replicas"].value) == (5, "2")
    assert all(one.documentation for one in found.values())


def test_each_resource_has_its_own_keys_or_error(admin):
    admin.create("some")
    resources = [
        {"resource_type": kind, "resource_name": name, "configuration_keys": ["segment.ms", "x"]}
        for kind, name in ((TOPIC, "some"), (TOPIC, "none"), (BROKER, ""), (BROKER, "3"), (8, "2"))
    ]
    results = admin.ask("describe_configs", resources=resources).results
    assert [(one.error_code.name, len(one.configs)) for one in results] == [
        ("none", 1),
        ("unknown_topic_or_partition", 0),
        ("none", 0),
        ("invalid_request", 0),
        ("invalid_request", 0),
    ]


def test_a_node_shows_its_settings_and_takes_no_others(admin):
    found = admin.configs("2", BROKER)
    keys = ("broker.id", "num.partitions", "auto.create.topics.enable", "log.cleanup.policy")
    assert [found[key].value for key in keys] == ["2", "2", "true", "delete"]
    port = admin.socket.getpeername()[1]
    assert found["advertised.listeners"].value == f"PLAINTEXT://127.0.0.1:{port}"
    assert not {"data.dir", "tls.key.file"} & found.keys()
    assert alter(admin, "2", (SET, "num.partitions", "3"), kind=BROKER) == "invalid_request"
    assert (
        alter(admin, "2", (DELETE, "leader.replication.throttled.rate", None), kind=BROKER)
        == "none"
    )


def test_single_keys_are_changed(admin, coordinator):
    admin.create("keys", configs={"segment.ms": "5000"})
    alter(admin, "keys", (APPEND, "cleanup.policy", "compact"), (SET, "retention.ms", "7"))
    assert coordinator.own_configs("keys")["cleanup.policy"] == "delete,compact"
    alter(admin, "keys", (SUBTRACT, "cleanup.policy", "delete"))
    alter(admin, "keys", (DELETE, "segment.ms", None), (DELETE, "flush.ms", None))
    assert alter(admin, "keys", (SET, "retention.ms", "8"), validate_only=True) == "none"
    assert admin.own_configs("keys") == {"cleanup.policy": "compact", "retention.ms": "7"}


def test_deleting_an_unknown_setting_has_no_effect(admin):
    admin.create("mirrored")
    changes = (DELETE, "remote.copy.lag.ms", None), (SET, "retention.ms", "7")
    assert alter(admin, "mirrored", *changes) == "none"
    assert admin.own_configs("mirrored") == {"retention.ms": "7"}


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ((SET, "segment.ms", "soon"), "invalid_config"),
        ((SET, "remote.storage.enable", "maybe"), "invalid_config"),
        ((APPEND, "segment.ms", "5000"), "invalid_config"),
        ((APPEND, "cleanup.policy", "drop"), "invalid_config"),
        ((SET, "segment.ms", None), "invalid_request"),
        ((DELETE, "retention.ms", None), "invalid_request"),
        ((7, "segment.ms", "5000"), "invalid_request"),
    ],
)
def test_one_wrong_change_leaves_the_whole_topic_as_it_was(admin, change, code):
    admin.create("whole")
    assert alter(admin, "whole", (SET, "retention.ms", "7"), change) == code
    assert admin.own_configs("whole") == {}


def test_the_older_request_replaces_all_keys_and_takes_back_what_was_described(admin):
    admin.create("old")
    described = {key: one.value for key, one in admin.configs("old").items()}
    assert replace_all(admin, "old", described) == "none"
    assert replace_all(admin, "old", {"retention.ms": "7"}) == "none"
    assert admin.own_configs("old") == {"retention.ms": "7"}
