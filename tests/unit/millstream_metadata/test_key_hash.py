"""A topic gets its hash when it is created, and only an explicit setting changes it."""

import pytest

from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.key_hash import NAMES, hash_of
from millstream_metadata.topics.stored_configs import as_set
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute

SETTING = "key.partitioner"
HASHES = ("murmur2", "crc32")
CREATIONS = (
    ExecuteRequest(create_topic={"name": "new"}),
    ExecuteRequest(auto_create_topic={"name": "new"}),
    ExecuteRequest(topic_batch={"writes": [{"create_topic": {"name": "new"}}]}),
)


def image_at(version=18):
    """Return an image with the topic ``old``, which an earlier release has created."""
    image = images.after(images.image_with(1), images.add_topic(1, (1,), name="old"))
    return images.after(image, images.raise_version(image, version))


def after(image, default="murmur2", **request):
    defaults = ClusterDefaults(key_partitioner=default)
    return execute(image, ExecuteRequest(**request), defaults=defaults)[0]


def described(image, name):
    """Return the hash that DescribeConfigs shows, which must be the one that brokers apply."""
    configs = image.topic(name).configs
    assert topic_config.effective(configs, {})[SETTING] == hash_of(configs)
    return hash_of(configs)


@pytest.mark.parametrize("request_", CREATIONS)
@pytest.mark.parametrize("default", HASHES)
def test_a_new_topic_gets_the_default_hash_without_an_override(request_, default):
    defaults = ClusterDefaults(key_partitioner=default, auto_create_topics=True)
    image, _ = execute(image_at(), request_, defaults=defaults)
    assert (described(image, "new"), described(image, "old")) == (default, "crc32")
    assert as_set(image.topic("new").configs) == {}


@pytest.mark.parametrize("request_", CREATIONS)
def test_a_new_topic_has_crc32_while_a_broker_may_know_no_other_hash(request_):
    image, _ = execute(image_at(17), request_, defaults=ClusterDefaults(auto_create_topics=True))
    assert image.topic("new").configs == {}
    assert described(images.after(image, images.raise_version(image)), "new") == "crc32"


@pytest.mark.parametrize("name", HASHES)
def test_the_setting_is_not_stored_while_a_rollback_is_possible(name):
    for request in (
        {"create_topic": {"name": "new", "configs": {SETTING: name}}},
        {"alter_configs": {"topic": "old", "set": {SETTING: name}}},
    ):
        with pytest.raises(ServiceError, match=r"key\.partitioner need metadata version 18"):
            after(image_at(17), **request)


@pytest.mark.parametrize(("own", "other"), [HASHES, HASHES[::-1]])
def test_only_an_explicit_value_changes_the_hash(own, other):
    image = after(image_at(), other, create_topic={"name": "new", "configs": {SETTING: own}})
    for change in (
        {"set": {"retention.ms": "1000"}},
        {"unset": [SETTING]},
        {"unset": ["retention.ms"]},
    ):
        image = after(image, other, alter_configs={"topic": "new", **change})
        assert described(image, "new") == own
    image = after(image, own, alter_configs={"topic": "new", "set": {SETTING: other}})
    assert described(image, "new") == other


def test_a_validated_creation_names_the_hash():
    request = ExecuteRequest(create_topic={"name": "new", "validate_only": True})
    _, response = execute(image_at(), request)
    assert NAMES[response.create_topic.topic.key_partitioner] == "murmur2"


def test_an_internal_topic_stores_no_hash():
    image = after(image_at(), ensure_offsets_topic={})
    assert described(image, "__consumer_offsets") == "crc32"
