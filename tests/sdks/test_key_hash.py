"""Every SDK maps a key to the partition that the topic's hash selects."""

import pytest

from tests.sdks import vectors
from tests.sdks.driver import decoded, record
from tests.waiting import wait_until

# The first test of a language builds its SDK.
pytestmark = pytest.mark.slow
KEYS = vectors.stored_keys()
PARTITIONS = KEYS[0]["partitions"]
PARTITIONERS = {"murmur2": "murmur2_random", "crc32": "consistent_random"}


def hashed_topic(stage, name_of_hash, name=None):
    return stage.topic(PARTITIONS, {"key.partitioner": name_of_hash}, name)


def follows(driver, topic, name_of_hash):
    """Send the keys that the hash places, and return True if each is in its partition."""
    column = f"{name_of_hash}_partition"
    placed = [one for one in KEYS if one[column] is not None]
    results = driver.deliver(record(topic, b"", decoded(one["key"])) for one in placed)
    return [one["partition"] for one in results] == [one[column] for one in placed]


def test_sends_the_keys_of_a_new_topic_where_kafkas_java_client_does(stage):
    assert follows(stage.driver().producer(), stage.topic(PARTITIONS), "murmur2")


def test_follows_the_hash_of_each_topic(stage):
    driver = stage.driver().producer()
    topics = {name: hashed_topic(stage, name) for name in PARTITIONERS}
    for name, topic in [*topics.items()] * 2:
        assert follows(driver, topic, name)


@pytest.mark.parametrize("chosen", PARTITIONERS)
def test_prefers_the_producers_explicit_partitioner(stage, chosen):
    driver = stage.driver().producer(partitioner=PARTITIONERS[chosen])
    for name in PARTITIONERS:
        assert follows(driver, hashed_topic(stage, name), chosen)


def test_follows_a_change_of_the_topics_hash(stage):
    driver, topic = stage.driver().producer(), hashed_topic(stage, "crc32")
    assert follows(driver, topic, "crc32")
    stage.admin.alter_configs({topic: {"key.partitioner": "murmur2"}})
    wait_until(lambda: follows(driver, topic, "murmur2"), "the new hash")


def test_follows_the_hash_of_a_recreated_topic(stage):
    driver, topic = stage.driver().producer(), hashed_topic(stage, "murmur2")
    assert follows(driver, topic, "murmur2")
    stage.admin.delete_topics([topic])
    hashed_topic(stage, "crc32", topic)

    def is_delivered():
        """A record may fail while the producer still knows the deleted topic."""
        driver.send([record(topic, b"")])
        return "error" not in driver.flush()[0]

    wait_until(is_delivered, "a record in the new topic")
    assert follows(driver, topic, "crc32")
