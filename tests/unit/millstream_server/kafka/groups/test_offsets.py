"""Committed offsets through Kafka's protocol."""

import pytest
from kio.schema.errors import ErrorCode

from millstream import (
    Consumer,
    InvalidCommitOffsetError,
    NewTopic,
    OffsetAndMetadata,
    Producer,
    TopicPartition,
)
from tests.kafka.schemas import versions

PLACE = TopicPartition("logs", 0)


@pytest.mark.parametrize("version", versions("offset_fetch"))
def test_offsets_are_stored_and_told_in_every_version(group, version):
    for topic in ("logs", "unknown"):
        none = group.committed(version, topic=topic)
        assert (none.committed_offset, none.error_code) == (-1, 0)
    assert not group.commit(5, max(2, version), committed_metadata="größe")
    found = group.committed(version)
    assert (found.committed_offset, found.metadata) == (5, "größe")
    assert [one.name for one in group.fetch(max(2, version), topic=None).topics] == ["logs"]


def test_the_group_with_the_empty_id_has_offsets_but_no_members(admin, group):
    group.id = ""
    assert not group.commit(5)
    assert not group.commit(6, topic="jobs")
    assert [group.committed(topic=one).committed_offset for one in ("logs", "jobs")] == [5, 6]
    assert group.describe().group_state == "Empty"
    assert "" in [one.group_id for one in group.ask("list_groups").groups]
    assert "" not in [one.group_id for one in admin.list_groups()]  # gRPC cannot address it
    rejected = group.join(), group.poll(0), group.delete_offsets("logs")
    assert {one.error_code for one in rejected} == {ErrorCode.invalid_group_id}
    assert not group.delete()
    assert group.committed().committed_offset == -1


def test_offsets_of_one_side_are_read_on_the_other(admin, group):
    group.commit(7, committed_metadata="theirs", committed_leader_epoch=3)
    seen = admin.list_group_offsets(group.id)[PLACE]
    assert (seen.offset, seen.metadata, seen.leader_epoch) == (7, "theirs", 3)
    admin.alter_group_offsets(group.id, {PLACE: OffsetAndMetadata(0, "ours", leader_epoch=1)})
    seen = group.committed()
    assert (seen.committed_offset, seen.metadata, seen.committed_leader_epoch) == (0, "ours", 1)


def test_any_offset_is_taken_and_going_back_counts_as_a_reset(admin, group):
    for offset, resets in ((5, 0), (2**63 - 1, 0), (3, 1), (3, 1)):
        assert not group.commit(offset)
        seen = admin.list_group_offsets(group.id)[PLACE]
        assert (seen.offset, seen.generation) == (offset, resets)
    assert not group.commit(-1)
    assert group.committed().committed_offset == -1


@pytest.fixture
def produce(cluster, admin, group):
    """Append records to a single-partition topic that has the group's name."""
    admin.create_topics([NewTopic(group.id, 1)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        yield lambda count: [producer.send_and_wait(group.id, b"x") for _ in range(count)]


def test_negative_offsets_are_read_back_and_resolved_for_the_sdk(admin, group, produce):
    produce(3)
    place = TopicPartition(group.id, 0)
    admin.delete_records({place: 2})
    for offset, start in ((-2, [2]), (-1, []), (-1001, [])):
        assert not group.commit(offset, topic=group.id, committed_metadata="kept")
        seen = group.committed(topic=group.id)
        assert (seen.committed_offset, seen.metadata) == (offset, "kept")
        assert [one.offset for one in admin.list_group_offsets(group.id).values()] == start


def test_the_sdk_replaces_an_offset_beyond_the_end_of_the_log(cluster, group, produce):
    produce(2)
    assert not group.commit(4, topic=group.id, committed_leader_epoch=7)
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": False}
    with Consumer(
        group.id, bootstrap_servers=cluster.bootstrap_servers, group_id=group.id, **options
    ) as consumer:
        assert consumer.poll(60).offset == 0
        produce(4)  # the log grows past the offset before the first commit
        consumer.commit()
    assert group.committed(topic=group.id).committed_offset == 1


def test_the_sdk_cannot_take_back_an_offset_within_the_log(cluster, group, produce):
    place = TopicPartition(group.id, 0)
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id=group.id) as consumer:
        produce(2)
        assert not group.commit(1_000, topic=group.id)
        consumer.commit({place: 1})
        produce(2)
        assert not group.commit(4, topic=group.id)
        with pytest.raises(InvalidCommitOffsetError, match="before the committed offset"):
            consumer.commit({place: 2})


def test_the_limit_of_metadata_counts_characters(group):
    assert not group.commit(1, committed_metadata="ö" * 4096)


def test_bad_offsets_are_refused(group):
    for wrong in ({"topic": "unknown"}, {"partition_index": 2}, {"partition_index": -1}):
        assert group.commit(1, **wrong) is ErrorCode.unknown_topic_or_partition
    assert group.commit(1, committed_metadata="x" * 4097) is ErrorCode.offset_metadata_too_large
    assert not group.fetch(topic=None).topics


@pytest.mark.parametrize("stale", [ErrorCode.illegal_generation, ErrorCode.stale_member_epoch])
def test_only_members_commit_while_there_are_some(group, stale):
    joined = group.stable() if stale is ErrorCode.illegal_generation else group.poll(0)
    assert not group.commit(1, member=(joined.member_id, 1))
    assert group.commit(2, member=(joined.member_id, 0)) is stale
    assert group.commit(3, member=("stranger", 1)) is ErrorCode.unknown_member_id
    assert group.commit(4) is ErrorCode.unknown_member_id
    assert group.committed().committed_offset == 1


def test_deletions_spare_what_is_in_use_and_are_audited(group, log_lines):
    group.commit(1)
    group.commit(2, topic="jobs")
    joined = group.stable()
    topics = group.delete_offsets("logs", "jobs", "unknown").topics
    codes = [ErrorCode.group_subscribed_to_topic, 0, ErrorCode.unknown_topic_or_partition]
    assert [one.partitions[0].error_code for one in topics] == codes
    assert group.delete() is ErrorCode.non_empty_group
    assert [one.name for one in group.fetch(topic=None).topics] == ["logs"]
    group.ask("leave_group", 0, group_id=group.id, member_id=joined.member_id)
    assert not group.delete()
    assert not group.fetch(topic=None).topics
    audit = [(one["action"], one["result"]) for one in log_lines if one["event"] == "audit"]
    assert audit == [
        ("DeleteOffsets", "partly refused"),
        ("DeleteGroup", "refused"),
        ("DeleteGroup", "done"),
    ]
