"""Every SDK uses all partitions of a topic, however many it has."""

import pytest

from tests.cluster.embedded_node import EmbeddedNode
from tests.sdks.conftest import Stage
from tests.sdks.driver import poll_until, record, values

pytestmark = pytest.mark.slow
# A broker allows 1,000 calls per connection.
MANY = 1_100


def test_spreads_keyless_records_that_are_sent_one_at_a_time(stage):
    """Kafka's clients change the partition after 16 KiB or sooner."""
    topic, driver = stage.topic(6), stage.driver().producer()
    results = [driver.deliver([record(topic, bytes(1_000))])[0] for _ in range(120)]
    assert len({one["partition"] for one in results}) >= 3


def test_writes_and_reads_partitions_that_are_added_while_it_runs(stage):
    topic = stage.topic()
    alone = stage.driver().producer().consumer(topic)
    member = stage.driver().consumer(topic, group_id=topic)
    alone.deliver([record(topic, b"first")])
    assert values(alone.read(1)) == values(member.read(1)) == [b"first"]
    stage.admin.create_partitions({topic: 2})
    results = []

    def has_used_the_new_partition():
        results.extend(alone.deliver([record(topic, b"", b"%d" % len(results))]))
        return results[-1]["partition"] == 1

    poll_until(has_used_the_new_partition, alone)
    expected = sorted((one["partition"], one["offset"]) for one in results)
    for driver in (alone, member):
        records = driver.read(len(results))
        assert sorted((one["partition"], one["offset"]) for one in records) == expected


@pytest.fixture(scope="module")
def wide_topic(pool, tmp_path_factory):
    """Yields the address of a node without a relay, and its topic with MANY partitions."""
    node = EmbeddedNode(tmp_path_factory.mktemp("wide"), offsets_topic_num_partitions=1)
    node.start()
    try:
        with Stage(pool, node.address) as stage:
            yield node.address, stage.topic(MANY)
    finally:
        node.kill()


@pytest.mark.full
def test_writes_reads_and_commits_1100_partitions_on_one_broker(pool, wide_topic, language):
    address, topic = wide_topic
    own = language.encode()
    with Stage(pool, address, language) as stage:
        driver = stage.driver().producer()
        results = driver.deliver(record(topic, own, partition=number) for number in range(MANY))
        # The topic also has the records of the languages that ran before.
        count = sum(one["offset"] + 1 for one in results)
        assert values(driver.consumer(topic, group_id=language).read(count)).count(own) == MANY
        driver.ask("commit")
        assert sum(one.offset for one in stage.admin.list_group_offsets(language).values()) == count
