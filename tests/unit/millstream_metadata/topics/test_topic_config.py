"""Topic settings: allowed values, effective values, and hints for unknown names."""

import pytest

from millstream_metadata.topics import topic_config
from millstream_metadata.topics.stored_configs import ORIGINAL_TIMESTAMP_TYPE, as_set
from millstream_protocol.errors import ServiceError


def test_every_default_is_allowed_and_documented() -> None:
    for key in topic_config.TOPIC_CONFIG_KEYS.values():
        assert str(key.parse(key.default)) == key.default
        assert key.documentation.endswith(".")


@pytest.mark.parametrize(
    ("key", "value", "words"),
    [
        ("retention.min", "1", "did you mean retention.ms"),
        ("flushmode", "fsync", "did you mean flush.mode"),
        ("zzz", "1", "no topic configuration 'zzz'"),
        ("segment.bytes", "1", "not between 14 and"),
        ("segment.bytes", "1 day", "must be a size"),
        ("cleanup.policy", "compact,drop", "not one of"),
        ("compression.type", "zsdt", "did you mean zstd"),
        ("message.timestamp.type", "createtime", "did you mean CreateTime"),
        ("retention.ms", "9" * 2000, "too long"),
    ],
)
def test_invalid_values_are_refused_with_a_reason(key: str, value: str, words: str) -> None:
    with pytest.raises(ServiceError) as caught:
        topic_config.validate({key: value})
    assert caught.value.reason == "INVALID_CONFIG"
    assert words in caught.value.message


def test_values_are_stored_in_canonical_form() -> None:
    given = {"cleanup.policy": "delete, compact", "retention.ms": " 0050 "}
    assert topic_config.validate(given) == {
        "cleanup.policy": "delete,compact",
        "retention.ms": "50",
    }


def test_the_topic_wins_over_the_cluster_and_the_cluster_over_the_table() -> None:
    cluster = {"retention.ms": "1000", "segment.ms": "2000"}
    values = topic_config.settings({"retention.ms": "-1", "cleanup.policy": "compact"}, cluster)
    assert values.retention_ms == -1
    assert values.segment_ms == 2000
    assert values.max_message_bytes == 1024 * 1024
    assert (values.cleanup_compact, values.cleanup_delete) == (True, False)
    assert values.flush_mode == "fsync"
    assert not values.log_append_time


@pytest.mark.parametrize(
    ("given", "for_release"),
    [
        ({"segment.ms": "100"}, {"segment.ms": "1000"}),
        ({"segment.bytes": "1024"}, {"segment.bytes": "65536"}),
        ({"max.message.bytes": "10485760"}, {"max.message.bytes": "8388608"}),
        ({"max.message.bytes": "100"}, {"max.message.bytes": "1024"}),
        (
            {"cleanup.policy": "", "retention.ms": "5"},
            {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"},
        ),
    ],
)
def test_a_substitute_of_an_earlier_release_yields_its_exact_value(given, for_release):
    stored = for_release | {f"millstream.exact.{name}": value for name, value in given.items()}
    assert as_set(stored) == given
    assert topic_config.altered(stored, {}, (), {}) == topic_config.created(given) == given
    assert topic_config.altered(stored, {}, given, {}) == {}


def test_a_change_by_a_controller_of_0_2_0_has_replaced_the_exact_value():
    stored = {"millstream.exact.segment.ms": "100"}
    assert as_set({**stored, "segment.ms": "5000"}) == {"segment.ms": "5000"}
    assert as_set(stored) == {}


def test_an_empty_cleanup_policy_neither_deletes_nor_compacts():
    values = topic_config.settings(topic_config.created({"cleanup.policy": ""}), {})
    assert (values.cleanup_delete, values.cleanup_compact) == (False, False)


def test_the_original_timestamp_type_survives_every_change_and_cannot_be_set():
    stored = topic_config.created({"message.timestamp.type": "LogAppendTime"})
    assert not topic_config.settings(stored, {}).was_retyped
    stored = topic_config.altered(stored, {}, ["message.timestamp.type"], {})
    stored = topic_config.altered(stored, {"retention.ms": "1"}, list(as_set(stored)), {})
    values = topic_config.settings(stored, {})
    assert (values.log_append_time, values.original_log_append_time) == (False, True)
    assert as_set(stored) == {"retention.ms": "1"}
    with pytest.raises(ServiceError):
        topic_config.altered(stored, {ORIGINAL_TIMESTAMP_TYPE: "CreateTime"}, (), {})


@pytest.mark.parametrize(
    ("given", "mode"),
    [
        ({"flush.messages": "1"}, "fsync"),
        ({"flush.ms": "999"}, "fsync"),
        ({"flush.messages": "2", "flush.ms": "1000"}, "page_cache"),
    ],
)
def test_the_strictest_flush_limits_select_fsync_mode(given, mode):
    assert topic_config.settings(given, {"flush.mode": "page_cache"}).flush_mode == mode


def test_timestamp_bounds_fall_back_to_the_difference_and_apply_to_create_time_only():
    given = {"message.timestamp.difference.max.ms": "10", "message.timestamp.after.max.ms": "2"}
    bounds = topic_config.settings(given, {}).timestamp_bounds
    assert [bool(bounds.violation(ms, 100)) for ms in (89, 90, 102, 103)] == [
        True,
        False,
        False,
        True,
    ]
    given["message.timestamp.type"] = "LogAppendTime"
    assert topic_config.settings(given, {}).timestamp_bounds is None


@pytest.mark.parametrize(
    ("configs", "is_log_topic", "sealing"),
    [
        ({}, True, True),
        ({}, False, False),
        ({"seal.enable": " TRUE"}, False, True),
        ({"seal.enable": "false"}, True, False),
        ({"cleanup.policy": ""}, True, True),
        ({"cleanup.policy": "delete,compact"}, True, False),
    ],
)
def test_only_uncompacted_log_topics_are_sealed_by_default(
    configs: dict[str, str], is_log_topic: bool, sealing: bool
) -> None:
    stored = topic_config.created(configs)
    assert topic_config.settings(stored, {}, is_log_topic=is_log_topic).sealing == sealing
    described = topic_config.effective(stored, {}, is_log_topic=is_log_topic)
    assert described["seal.enable"] == str(sealing).lower()


def test_sealing_and_compaction_cannot_both_be_set() -> None:
    sealed, compacted = {"seal.enable": "true"}, {"cleanup.policy": "compact,delete"}
    with pytest.raises(ServiceError, match="compacted topics cannot be sealed"):
        topic_config.created(sealed | compacted)
    for stored, change in ((sealed, compacted), (compacted, sealed)):
        with pytest.raises(ServiceError, match="compacted topics cannot be sealed"):
            topic_config.altered(stored, change, (), {})
    assert topic_config.altered(sealed, compacted, ["seal.enable"], {}) == compacted
    # A controller of 0.3.0 does not know the conflict.
    assert not topic_config.settings(sealed | compacted, {}).sealing
