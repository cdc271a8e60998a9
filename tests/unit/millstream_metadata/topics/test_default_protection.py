"""A registered queue overrides the default retention time, but not an explicit one."""

import pytest

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.default_protection import (
    chosen_defaults,
    is_disk_full,
    registered_queues,
    with_registrations,
)
from millstream_metadata.topics.stored_configs import as_set
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute

WEEK_MS = 7 * 86_400_000
# The settings with which release 0.7.0 created a dead-letter topic.
GENERATED = {
    "cleanup.policy": "delete",
    "max.message.bytes": "1052672",
    "retention.bytes": "-1",
    "retention.ms": str(WEEK_MS),
}


def after(image, defaults=None, **request):
    return execute(image, ExecuteRequest(**request), defaults=defaults or ClusterDefaults())[0]


def image_with(configs=None, version=18):
    """Return an image with the topics ``jobs`` and ``failed`` of release 0.7.0."""
    image = images.image_with(1)
    image = images.after(image, images.raise_version(image, 17))
    image = images.after(image, images.add_topic(1, (1,), name="jobs"))
    image = after(image, create_topic={"name": "failed", "configs": configs})
    return image if version == 17 else images.after(image, images.raise_version(image, version))


def registered(image, name="jobs", defaults=None, **change):
    return after(image, defaults, register_queues={"topic_id": image.topic_ids[name], **change})


def test_a_registration_is_hidden_and_survives_a_change_of_the_settings():
    image = registered(image_with(), added=["a, b", "c"])
    assert as_set(image.topic("jobs").configs) == {}
    image = after(image, alter_configs={"topic": "jobs", "set": {"segment.ms": "5000"}})
    image = registered(image, removed=["c"])
    assert registered_queues(image.topic("jobs").configs) == {"a, b"}
    assert registered(image, removed=["a, b"]).topic("jobs").configs == {"segment.ms": "5000"}


def test_a_registration_applies_no_new_default_to_the_partitions():
    image = image_with()
    changed = ClusterDefaults(topic_configs={"flush.mode": "page_cache"})
    partitions = registered(image, defaults=changed, added=["a"]).topic("jobs").partitions
    assert partitions == image.topic("jobs").partitions


def test_a_registration_needs_metadata_version_18():
    with pytest.raises(ServiceError, match="need metadata version 18"):
        registered(image_with(version=17), added=["a"])


def test_further_queues_cannot_displace_the_registered_ones():
    stored = with_registrations({}, ["z"], ())
    stored = with_registrations(stored, [f"queue-{number}" for number in range(1_000)], ())
    assert "z" in registered_queues(stored)
    assert len(registered_queues(stored)) == 256


@pytest.mark.parametrize(
    ("configs", "defaults", "limit_ms"),
    [
        ({}, {}, None),
        ({"retention.bytes": "1000"}, {}, None),
        ({"retention.ms": str(WEEK_MS)}, {}, WEEK_MS),
        ({}, chosen_defaults(WEEK_MS, [WEEK_MS]), WEEK_MS),
        ({}, chosen_defaults(WEEK_MS, [1_000]), None),
        ({"retention.ms": "1", "retention.queues": "a"}, {}, None),
    ],
)
def test_a_chosen_retention_time_wins_unless_the_topic_names_the_queue(configs, defaults, limit_ms):
    settings = topic_config.settings(with_registrations(configs, ["a"], ()), defaults)
    assert settings.age_limit_ms("a") == limit_ms
    assert settings.age_limit_ms("another") == settings.retention_ms


def test_a_disk_is_full_from_nine_tenths_on_unless_its_size_is_unknown():
    assert [is_disk_full(*usage) for usage in ((100, 11), (100, 10), (0, 0))] == [
        False,
        True,
        False,
    ]


@pytest.mark.parametrize(
    ("changes", "sources", "is_kept"),
    [
        ({}, ["jobs"], False),
        ({"dead.letter.sources": "jobs"}, ["jobs"], False),
        ({}, [], True),
        ({"retention.ms": "1000"}, ["jobs"], True),
        ({"max.message.bytes": "2000000"}, ["jobs"], True),
    ],
)
def test_only_a_generated_retention_of_dead_letters_is_removed(changes, sources, is_kept):
    image = image_with(GENERATED | changes)
    image = registered(image, "failed", added=["a"], dead_letter_sources=sources)
    assert ("retention.ms" in image.topic("failed").configs) == is_kept
