"""Members of both Kafka group protocols, and how admin tools see them."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from kio.schema.errors import ErrorCode

from millstream import Consumer, InvalidRequestError, TopicPartition
from tests.fakes.kafka_groups import ASSIGNMENT, SUBSCRIPTION, KafkaGroup
from tests.kafka.schemas import versions


@pytest.mark.parametrize("version", versions("join_group"))
def test_a_classic_member_comes_and_goes_in_every_version(group, version):
    joined = group.join(version)
    if version >= 4:
        assert joined.error_code is ErrorCode.member_id_required
        joined = group.join(version, member_id=joined.member_id)
    assert (joined.generation_id, joined.protocol_name) == (1, "range")
    assert [(one.member_id, one.metadata) for one in joined.members] == [
        (joined.leader, SUBSCRIPTION)
    ]
    assert group.sync(joined, version % 6).assignment == ASSIGNMENT
    assert not group.ask_as(joined, "heartbeat", version % 5).error_code
    (member,) = group.describe(version % 7).members
    assert (member.member_metadata, member.member_assignment) == (SUBSCRIPTION, ASSIGNMENT)
    who = {"member_id": joined.member_id}
    leaving = who if version % 6 < 3 else {"members": [who]}
    assert not group.ask("leave_group", version % 6, group_id=group.id, **leaving).error_code
    assert group.ask_as(joined, "heartbeat").error_code is ErrorCode.unknown_member_id
    assert not group.delete(version % 3)


def test_a_join_waits_for_the_other_members(cluster, group):
    first = group.stable()
    with KafkaGroup(cluster.kafka_bootstrap, group.id) as other, ThreadPoolExecutor() as pool:
        second = pool.submit(other.join, group_instance_id="second")
        while not (code := group.ask_as(first, "heartbeat").error_code):
            assert not second.done()
        assert code is ErrorCode.rebalance_in_progress
        assert group.describe().group_state == "PreparingRebalance"
        again = group.join(member_id=first.member_id, group_instance_id="only")
        assert again.generation_id == second.result().generation_id == 2
    assert group.ask_as(first, "heartbeat").error_code is ErrorCode.illegal_generation


@pytest.mark.parametrize(
    ("fields", "code", "word"),
    [
        ({"session_timeout": timedelta(0)}, ErrorCode.invalid_session_timeout, "session.timeout"),
        ({"protocols": []}, ErrorCode.inconsistent_group_protocol, "protocols"),
        ({"protocols": [{"metadata": bytes(1 << 20)}]}, ErrorCode.message_too_large, "bytes"),
    ],
)
def test_the_log_says_once_why_a_classic_member_is_refused(group, fields, code, word, log_lines):
    for _ in range(2):
        assert group.join(**fields).error_code is code
    (line,) = [one for one in log_lines if one.get("group") == group.id]
    assert word in line["reason"]


def test_the_log_stores_the_largest_member_that_is_accepted(group):
    data = bytes((1 << 20) - 300)
    assert group.stable(protocols=[{"metadata": data}]).members[0].metadata == data


def test_the_grpc_api_shows_a_classic_group_and_refuses_to_join_it(cluster, admin, group):
    group.stable()
    (seen,) = admin.describe_groups([group.id])
    assert (seen.state, list(seen.members[0].owned)) == ("stable", [TopicPartition("logs", 1)])
    assert [one.member_count for one in admin.list_groups() if one.group_id == group.id] == [1]
    with (
        pytest.raises(InvalidRequestError, match="classic protocol"),
        Consumer("logs", bootstrap_servers=cluster.bootstrap_servers, group_id=group.id) as ours,
    ):
        ours.getmany(timeout_ms=10_000)
    assert group.describe_consumers().error_code is ErrorCode.group_id_not_found


@pytest.mark.parametrize(("version", "own_id"), [(0, ""), (1, "mine")])
def test_a_polling_member_gets_its_partitions_with_the_first_answer(group, version, own_id):
    joined = group.poll(0, version, member_id=own_id, server_assignor="range")
    assert (joined.member_epoch, joined.assignment.topic_partitions[0].partitions) == (1, (0, 1))
    seen = group.describe_consumers(version)
    assert (seen.group_state, seen.assignor_name) == ("Stable", "range")
    assert [one.member_id for one in seen.members] == [own_id or joined.member_id]
    assert group.poll(-1, version, member_id=joined.member_id).member_epoch == -1
    assert group.describe_consumers().group_state == "Empty"


def test_members_of_a_large_group_are_answered_with_an_epoch_too(group):
    epochs = [group.poll(0, 0, member_id="").member_epoch for _ in range(34)]
    assert epochs == list(range(1, 35))
    assert len(group.describe_consumers().members) == 34


def test_a_member_may_begin_without_topics_and_subscribe_by_pattern(group):
    reply = group.poll(0, subscribed_topic_names=[])
    assert reply.assignment.topic_partitions == ()
    while reply.member_epoch == 1:
        reply = group.poll(1, subscribed_topic_regex="(^lo.*)|(^jo.*)")
    assert len(reply.assignment.topic_partitions) == 2
    assert b"\0\4jobs\0\4logs" in group.describe().members[0].member_metadata


def test_a_member_may_name_as_many_topics_as_fit_into_a_record(group):
    names = ["logs", "x" * 300, *(f"{number:0200}" for number in range(6_000))]
    refused = group.poll(0, subscribed_topic_names=names)
    assert refused.error_code is ErrorCode.invalid_request
    assert "message.max.bytes" in refused.error_message
    assert group.poll(0, subscribed_topic_names=names[:3_000]).assignment.topic_partitions
    assert group.poll(1, subscribed_topic_names=names).error_code is ErrorCode.invalid_request
    assert not group.poll(1).error_code


def test_ids_may_be_as_long_as_the_protocol_allows(cluster, admin):
    with KafkaGroup(cluster.kafka_bootstrap, "g" * 32_767) as group:
        assert not group.find().error_code
        joined = group.join(5, group_instance_id="i" * 32_767)
        assert not group.sync(joined).error_code
        assert not group.commit(3, member=(joined.member_id, joined.generation_id))
    assert admin.list_group_offsets(group.id)[TopicPartition("logs", 0)].offset == 3


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("consumer poll timeout has expired.", "max.poll.interval.ms exceeded"),
        ("the consumer is being closed", "member left"),
        (None, "member left"),
    ],
)
def test_the_history_shows_why_a_classic_member_left(admin, group, text, reason):
    members = [{"member_id": group.stable().member_id, "reason": text}]
    assert not group.ask("leave_group", group_id=group.id, members=members).error_code
    assert admin.describe_groups([group.id])[0].history[-1].reason == reason


@pytest.mark.parametrize(
    ("epoch", "fields", "code"),
    [
        (0, {"member_id": ""}, ErrorCode.invalid_request),
        (0, {"subscribed_topic_names": None}, ErrorCode.invalid_request),
        (0, {"subscribed_topic_regex": "("}, ErrorCode.invalid_regular_expression),
        (0, {"server_assignor": "sticky"}, ErrorCode.unsupported_assignor),
        (-3, {}, ErrorCode.invalid_request),
        (4, {}, ErrorCode.unknown_member_id),
    ],
)
def test_a_polling_member_is_told_why_it_is_refused(group, epoch, fields, code):
    reply = group.poll(epoch, **fields)
    assert reply.error_code is code
    assert reply.error_message


def test_a_polling_member_shares_a_group_with_one_of_the_sdk(cluster, group):
    with Consumer("logs", bootstrap_servers=cluster.bootstrap_servers, group_id=group.id) as ours:
        while len(ours.assignment()) < 2:
            ours.getmany(timeout_ms=10)
        reply = group.poll(0)
        while not (reply.assignment and reply.assignment.topic_partitions):
            assert not reply.error_code
            ours.getmany(timeout_ms=10)
            reply = group.poll(reply.member_epoch)
        (number,) = reply.assignment.topic_partitions[0].partitions
        assert set(ours.assignment()) == {TopicPartition("logs", 1 - number)}
        members = group.describe().members
        assert [one.member_metadata for one in members] == [SUBSCRIPTION[:-4] + bytes(4)] * 2
        # Their user data is empty, not null.
        assert ASSIGNMENT[:-4] + bytes(4) in [one.member_assignment for one in members]


@pytest.mark.parametrize("kind", ["classic", "consumer"])
def test_tools_list_groups_and_remove_static_members(group, kind):
    def listed(version=None, **filters):
        groups = group.ask("list_groups", version, **filters).groups
        return [one.protocol_type for one in groups if one.group_id == group.id]

    joined = group.stable() if kind == "classic" else group.poll(0, instance_id="only")
    assert not joined.error_code
    assert all(listed(version) == ["consumer"] for version in versions("list_groups"))
    assert listed(types_filter=[kind.title()], states_filter=["STABLE"])
    assert listed(types_filter=["share"]) == listed(states_filter=["Empty"]) == []
    members = [{"group_instance_id": name} for name in ("only", "unknown")]
    left = group.ask("leave_group", group_id=group.id, members=members)
    assert [one.error_code for one in (left, *left.members)] == [0, 0, ErrorCode.unknown_member_id]
    assert listed(states_filter=["Empty"])


def test_an_unknown_group_is_dead_or_not_found(group):
    assert (group.describe(5).error_code, group.describe(5).group_state) == (0, "Dead")
    codes = {group.describe(6).error_code, group.delete(), group.delete_offsets().error_code}
    assert codes == {ErrorCode.group_id_not_found}
