"""The index of topics, which is derived from the index before it."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream_server.coordinator.groups.state.records import MemberMetadata
from millstream_server.coordinator.groups.state.topic_pattern import TopicPattern
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicIndexer, TopicInfo
from tests.fakes import metadata_images as images

MEMBER = MemberMetadata(topic_pattern="a.*")


def test_a_pattern_is_matched_once_against_each_topic(monkeypatch):
    tried, matches = [], TopicPattern.matches
    monkeypatch.setattr(
        TopicPattern, "matches", lambda self, name: tried.append(name) or matches(self, name)
    )
    image, indexer, names = images.image_with(1), TopicIndexer(), ["a1", "b1", "a2", "b2"]
    for number, name in enumerate(names):
        image = images.after(image, images.add_topic(number, (1,), name=name))
        subscribed = indexer.update(image).subscribed(MEMBER)
    assert subscribed == {images.topic_id(0), images.topic_id(2)}
    assert tried == names


def test_unchanged_topics_get_the_new_rack_of_a_broker():
    image, indexer = images.after(images.image_with(1), images.add_topic(1, (1,))), TopicIndexer()
    indexer.update(image)
    image = replace(image, nodes={1: replace(image.nodes[1], rack="east")})
    assert indexer.update(image).by_id[images.topic_id(1)].racks == ({"east"},)


@pytest.mark.parametrize("seed", range(10))
def test_a_derived_index_equals_a_new_one(seed):
    random, topics, indexes = Random(seed), {}, [TopicIndex()]
    for _ in range(100):
        for name in random.sample(["a1", "a2", "a3", "b1", "b2"], 2):
            known = topics.pop(name, None)
            if known and random.random() < 0.3:
                topics[name] = replace(known, partition_count=known.partition_count + 1)
            elif random.random() < 0.6:
                topics[name] = TopicInfo(random.randbytes(16), name, 1)
        index, former = TopicIndex(topics.values(), indexes[-1]), random.choice(indexes[-2:])
        indexes.append(index)
        different = set(index.by_id.values()) ^ set(former.by_id.values())
        assert index.changed_since(former) == {topic.topic_id for topic in different}
        if random.random() < 0.8:
            assert index.subscribed(MEMBER) == TopicIndex(topics.values()).subscribed(MEMBER)
