"""Retention deletes only the jobs that the queues of a protected topic have finished."""

from contextlib import closing

import pytest

from millstream import InvalidConfigError, NewTopic, OffsetSpec, Producer
from tests.cluster.queue_member import ACCEPT, REJECT, RELEASE, QueueMember
from tests.cluster.restored import command
from tests.cluster.test_queue_storage import store_as
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

BRIEF = {"retention.ms": "1"}
TWO_WEEKS_MS = 14 * 86_400_000


@pytest.fixture(scope="module")
def native(tmp_path_factory):
    settings = archive_settings(tmp_path_factory.mktemp("archive"))
    settings["log.retention.check.interval.ms"] = "100"
    with (
        single_node(tmp_path_factory.mktemp("node"), **settings) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        yield native


def start_of(native, topic):
    return native.offset(topic, OffsetSpec.earliest())


def send(native, topic, count, **options):
    with Producer(bootstrap_servers=native.bootstrap) as producer:
        for _ in range(count):
            producer.send(topic, b"job", **options)


def protected(native, topic, **configs):
    native.admin.create_topics([NewTopic(topic, 1, configs={"retention.queues": topic, **configs})])
    return topic


def wait_for_retention(native):
    """Return once retention has deleted a record that is newer than all others."""
    topic = native.topic(configs=BRIEF)
    send(native, topic, 1)
    wait_until(lambda: start_of(native, topic) == 1)


def test_unfinished_jobs_and_dead_letters_outlive_their_retention(native):
    plain, archived = protected(native, "plain", **BRIEF), protected(native, "archived")
    for topic in (plain, archived):
        send(native, topic, 3)
    store_as(native, archived, "archived")
    native.admin.alter_configs({archived: BRIEF})
    wait_for_retention(native)

    for topic in (plain, archived):
        send(native, topic, 1, delay=TWO_WEEKS_MS / 1000)
        with QueueMember(native.bootstrap, topic) as member:
            assert (member.state().depth, start_of(native, topic)) == (4, 0)
            member.configure(dead_letters=f"{topic}.failed")
            native.admin.alter_configs({f"{topic}.failed": BRIEF})
            member.take(3)
            member.settle(ACCEPT, [0])
            member.settle(REJECT, [1, 2])
            wait_until(lambda member=member: member.state().dead_letters == 2)
    command(native.bootstrap, "queue", "retry", plain, "--discard", "--yes")

    wait_until(lambda: start_of(native, plain) == start_of(native, archived) == 3)
    wait_until(lambda: start_of(native, "plain.failed") == 2)
    wait_for_retention(native)
    assert [start_of(native, topic) for topic in (plain, archived, "archived.failed")] == [3, 3, 0]
    for topic in (plain, archived):
        [state] = native.admin.describe_queue(topic).partitions
        assert (state.depth, state.delayed, state.expired) == (1, 1, 0)
    notes = [one.text for one in native.admin.describe_health().findings]
    assert any("on `plain` has not finished the job at offset 3" in text for text in notes)


def test_a_retry_may_wait_beyond_the_retention_of_a_protected_topic(native):
    topic = protected(native, "retries")
    send(native, topic, 1)
    with QueueMember(native.bootstrap, topic) as member:
        member.take(1)
        member.settle(RELEASE, [0], delay_ms=TWO_WEEKS_MS)
        assert member.state().delayed == 1


def test_the_preview_counts_unfinished_jobs_only_if_their_protection_ends(native):
    topic = protected(native, "previewed")
    send(native, topic, 2)
    wait_for_retention(native)
    [kept] = native.admin.preview_retention(topic, BRIEF).topics
    native.admin.alter_configs({topic: BRIEF})
    [lost] = native.admin.preview_retention(topic, {"retention.queues": ""}).topics
    assert (kept.record_count, lost.record_count) == (0, 2)


def test_a_topic_cannot_take_the_id_of_a_future_consumer_group(native):
    topic = protected(native, "claimed")
    native.admin.describe_queue(topic)
    native.commit("claimed", topic, 0)
    assert "claimed" not in [queue.group_id for queue in native.admin.list_queues().queues]
    wait_until(
        lambda: "QUEUE_MISSING" in [one.code for one in native.admin.describe_health().findings]
    )


def test_a_topic_cannot_create_many_queues(native):
    names = ",".join(f"queue-{number}" for number in range(17))
    with pytest.raises(InvalidConfigError, match="more than 16 queues"):
        native.topic(configs={"retention.queues": names})


def test_a_restored_copy_keeps_its_jobs_and_belongs_to_no_queue(native):
    topic = protected(native, "original")
    send(native, topic, 2)
    command(native.bootstrap, "backup")
    command(native.bootstrap, "restore", "--topic", topic, "--as", "copy")
    assert (native.config("copy", "retention.queues"), native.config("copy", "retention.ms")) == (
        "",
        "-1",
    )
    assert native.admin.describe_queue(topic).topics == (topic,)


def test_the_default_dead_letter_topic_is_protected_for_all_queues_of_its_source(native):
    native.admin.create_topics([NewTopic("shared", 1, configs={"retention.queues": "one,two"})])
    for name, queues in (("shared.failed", "one,two"), ("own.failed", "one")):
        native.admin.alter_queue("one", dead_letter_topics={"shared": name})
        assert native.config(name, "retention.dead.letter.queues") == queues
