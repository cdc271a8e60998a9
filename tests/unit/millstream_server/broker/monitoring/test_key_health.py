"""The health check names a topic only if its keys clearly follow the other hash."""

from random import Random

import pytest

from millstream.record.key_hashes import consistent_random, murmur2_random
from millstream_metadata.topics.key_hash import with_hash
from millstream_server.broker.monitoring.key_health import key_findings, misplaced_keys
from tests.fakes import metadata_images as images

KEYS = [b"customer-%d" % number for number in range(400)]


def image_of(count, name="murmur2"):
    topic = images.add_topic(1, *[(1,)] * count, name="orders", configs=with_hash({}, name))
    return images.after(images.image_with(1), topic)


def samples_of(image, placed):
    topic = image.topic("orders")
    return [
        misplaced_keys(topic, number, [key for key, partition in placed if partition == number])
        for number in range(len(topic.partitions))
    ]


def texts(image, placed, may_name=lambda _: True):
    return [finding.text for finding in key_findings(image, samples_of(image, placed), may_name)]


def by(partitioner, count, keys=KEYS):
    return [(key, partitioner(key, count)) for key in keys]


@pytest.mark.parametrize("count", [2, 3, 50])
@pytest.mark.parametrize(
    ("name", "other", "own_partitioner", "other_partitioner"),
    [
        ("murmur2", "crc32", murmur2_random, consistent_random),
        ("crc32", "murmur2", consistent_random, murmur2_random),
    ],
)
def test_a_producer_with_the_other_hash_is_found_beside_others(
    count, name, other, own_partitioner, other_partitioner
):
    image, right = image_of(count, name), by(own_partitioner, count)
    assert not texts(image, right)
    (text,) = texts(image, right + by(other_partitioner, count, KEYS[:60]))
    assert text.endswith(f"`millstream topic alter-config orders -s key.partitioner={other}`")


@pytest.mark.parametrize("count", [2, 3, 12])
def test_explicit_partitions_cause_no_finding(count):
    image, random = image_of(count), Random(count)
    for size in range(10, 400, 2):
        assert not texts(image, [(key, random.randrange(count)) for key in KEYS[:size]])
    assert not texts(image, [(key, 0) for key in KEYS])


@pytest.mark.parametrize(("before", "now"), [(1, 2), (2, 3), (2, 4), (6, 12)])
def test_added_partitions_cause_no_finding(before, now):
    assert not texts(image_of(now), by(murmur2_random, before))


def test_a_few_keys_cause_no_finding_however_often_they_are_sent():
    assert not texts(image_of(6), by(consistent_random, 6, KEYS[:19] * 50))


def test_a_topic_is_named_only_to_a_caller_who_may_describe_it():
    assert not texts(image_of(3), by(consistent_random, 3), lambda _: False)


def test_a_sample_from_before_a_change_of_the_hash_is_ignored():
    samples = samples_of(image_of(3), by(consistent_random, 3))
    assert not key_findings(image_of(3, "crc32"), samples, lambda _: True)
