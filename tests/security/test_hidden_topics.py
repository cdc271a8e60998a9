"""A caller learns nothing about the topics and groups that it may not describe. The broker that is
called forwards the calls about groups to the coordinator on another node."""

import queue
import time

import pytest

from millstream import Consumer
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as groups
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import monitoring_service_pb2 as monitoring
from millstream.v1 import search_service_pb2 as search
from millstream_protocol.errors import Reason
from millstream_protocol.v1.partition_search_service_pb2 import SearchCursor
from tests.security.secured import error_from, secured_cluster
from tests.waiting import wait_until

TOPICS = ("logs.open", "logs.secret")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"group.heartbeat.interval.ms": 100}
    with secured_cluster(tmp_path_factory.mktemp("secured"), 2, config) as running:
        running.topics = {name: running.create_topic(name) for name in TOPICS}
        for name in TOPICS:
            record = broker.PublishRecord(value=name.encode())
            running.admin.broker.Publish(broker.PublishRequest(topic=name, records=[record]))
        offsets = [groups.OffsetCommit(topic=name, offset=1) for name in TOPICS]
        for group_id in ("team", "secret"):
            commit = groups.CommitOffsetsRequest(group_id=group_id, offsets=offsets)
            running.admin.groups.CommitOffsets(commit)
        yield running


@pytest.fixture(scope="module")
def client(secured):
    permissions = ("READ", "topic:logs.open"), ("CREATE", "topic:own"), ("READ", "group:team*")
    return secured.client(secured.token("reader", *permissions))


def assert_only_open(response):
    assert "logs.open" in str(response)
    assert "secret" not in str(response)


def join(client, **fields):
    requests = queue.SimpleQueue()
    requests.put(groups.SessionRequest(join=groups.Join(**fields)))
    responses = client.groups.Session(iter(requests.get, None))
    responses.add_callback(lambda: requests.put(None))
    return responses, next(one.assignment for one in responses if one.assignment.partitions)


def test_usage_and_lag_leave_out_hidden_topics_and_groups(secured, client):
    def lag_for(caller):
        found = caller.groups.DescribeLag(groups.DescribeLagRequest(include_partitions=True))
        return {one.group_id: one for one in found.groups}.get("team", groups.GroupLag()), found

    def usage():
        return client.monitoring.DescribeTopicUsage(monitoring.DescribeTopicUsageRequest())

    wait_until(lambda: "logs.open" in str(usage()))
    assert_only_open(usage())
    offsets = [groups.OffsetCommit(topic=name, offset=0) for name in TOPICS]
    secured.admin.groups.ResetOffsets(groups.ResetOffsetsRequest(group_id="team", offsets=offsets))
    wait_until(lambda: lag_for(secured.admin)[0].history[-1:] == [2])
    wait_until(
        lambda: lag_for(client)[0].lag_records == 1 and lag_for(client)[0].history[-1:] == [1]
    )
    assert_only_open(lag_for(client)[1])
    offsets = [groups.OffsetCommit(topic=name, offset=1) for name in TOPICS]
    secured.admin.groups.ResetOffsets(groups.ResetOffsetsRequest(group_id="team", offsets=offsets))


def test_listings_and_watches_leave_out_hidden_topics(secured, client):
    assert_only_open(client.metadata.ListTopics(metadata.ListTopicsRequest(include_internal=True)))
    responses = client.metadata.WatchCluster(metadata.WatchClusterRequest(all_topics=True))
    assert_only_open(next(responses))
    responses.cancel()
    operator = secured.token("operator", ("DESCRIBE", "cluster"), ("DESCRIBE", "topic:logs.open"))
    assert_only_open(
        secured.client(operator).broker.DescribeLogDirs(broker.DescribeLogDirsRequest())
    )


def test_a_hidden_topic_and_a_missing_topic_get_the_same_error(client):
    def error(name):
        request = metadata.DescribeTopicsRequest(names=[name])
        found = error_from(lambda: client.metadata.DescribeTopics(request))
        return found.reason, found.message.replace(name, "")

    assert error("logs.secret") == error("logs.missing")


def test_a_denial_does_not_give_the_name_of_a_topic_id(secured, client):
    request = metadata.DeleteTopicRequest(topic_id=secured.topics["logs.secret"].topic_id)
    error = error_from(lambda: client.metadata.DeleteTopic(request))
    assert error.reason is Reason.PERMISSION_DENIED
    assert "secret" not in f"{error} {error.metadata}"


def test_a_search_pattern_selects_only_readable_topics(client):
    assert_only_open(list(client.search.Search(search.SearchRequest(topics=["logs.*"]))))


@pytest.mark.parametrize("pattern", ["logs.s*", "logs.missing*"])
def test_a_pattern_gets_the_same_error_for_hidden_and_for_missing_topics(client, pattern):
    error = error_from(lambda: list(client.search.Search(search.SearchRequest(topics=[pattern]))))
    assert error.reason is Reason.UNKNOWN_TOPIC
    assert error.message == f"no topic that User:reader may read matches {pattern!r}"


def test_a_tail_with_a_foreign_cursor_returns_nothing_of_a_hidden_topic(secured, client):
    request = search.SearchRequest(topics=["logs.*"], follow=True)
    responses = secured.admin.search.Search(request)
    request.cursor = next(responses).cursor
    responses.cancel()
    responses, topics = client.search.Search(request), []
    while not (response := next(responses)).progress.following:
        topics += (hit.topic for hit in response.hits)
    responses.cancel()
    assert set(topics) == {"logs.open"}

    cursor = SearchCursor.FromString(request.cursor)
    cursor.topics[0].topic_id = cursor.topics.pop().topic_id
    request.cursor = cursor.SerializeToString()
    error = error_from(lambda: list(client.search.Search(request)))
    assert error.reason is Reason.PERMISSION_DENIED


def test_the_cursor_of_another_principal_gives_no_access(secured, client):
    """In the NATS advisories 2026-16 and 2026-18 and GHSA-9983, a restore reached other streams
    than the one that was checked. A cursor likewise names topics that the request does not."""
    request = search.SearchRequest(topics=["logs.*"], limit=1)
    *_, request.cursor = (one.cursor for one in secured.admin.search.Search(request) if one.cursor)
    error = error_from(lambda: list(client.search.Search(request)))
    assert error.reason is Reason.PERMISSION_DENIED
    assert "secret" not in error.message


def test_groups_and_their_offsets_are_filtered(client):
    listed = client.groups.ListGroups(groups.ListGroupsRequest())
    assert "team" in str(listed)
    assert "secret" not in str(listed)
    assert_only_open(client.groups.FetchOffsets(groups.FetchOffsetsRequest(group_id="team")))


def test_a_reset_of_all_offsets_changes_only_visible_topics(secured, client):
    reset = groups.ResetOffsetsRequest(group_id="team", to=broker.Position(earliest=True))
    assert_only_open(client.groups.ResetOffsets(reset))
    found = secured.admin.groups.FetchOffsets(groups.FetchOffsetsRequest(group_id="team"))
    assert {one.topic: one.offset for one in found.offsets} == {"logs.open": 0, "logs.secret": 1}


def test_a_member_with_a_pattern_is_assigned_only_readable_topics(client):
    responses, assignment = join(client, group_id="team-pattern", topic_pattern=r"logs\..*")
    assert_only_open(assignment)
    responses.cancel()


def test_withheld_partitions_do_not_keep_a_member_from_getting_a_new_topic(secured):
    secured.create_topic("late.open")
    secured.create_topic("late.secret")
    permissions = ("READ", "topic:late.o*"), ("READ", "group:late")
    options = {"group_id": "late", "token": secured.token("late", *permissions)}
    with Consumer(bootstrap_servers=secured.cluster.bootstrap_servers, **options) as consumer:
        consumer.subscribe(pattern=r"late\..*")

        def has(*names):
            consumer.getmany(timeout_ms=20)
            return {one.topic for one in consumer.assignment()} == set(names)

        wait_until(lambda: has("late.open"))
        # A heartbeat that lacks the withheld partition must not cause the assignment to be resent.
        request = groups.DescribeGroupRequest(group_id="late")
        for name in ("late.other", "late.other2"):
            secured.create_topic(name)
            wait_until(lambda name=name: has(name, *(one.topic for one in consumer.assignment())))
            time.sleep(0.5)
        assert len(secured.admin.groups.DescribeGroup(request).members) == 1


def test_a_join_treats_a_hidden_topic_that_it_claims_to_own_as_missing(client):
    owned = [groups.TopicPartitions(topic="logs.secret", partitions=[0])]
    responses, assignment = join(client, group_id="team-owner", topics=["logs.open"], owned=owned)
    assert_only_open(assignment)
    responses.cancel()


def test_offsets_can_be_reset_on_partitions_with_different_leaders(secured):
    secured.create_topic("spread", partitions=4)
    client = secured.client(secured.token("spread", ("READ", "topic:spread"), ("READ", "group:s")))
    reset = groups.ResetOffsetsRequest(group_id="s", topics=["spread"], to={"earliest": True})
    assert [one.error for one in client.groups.ResetOffsets(reset).results] == [0] * 4


def test_a_group_description_leaves_out_hidden_topics(secured, client):
    responses, _ = join(secured.admin, group_id="team-described", topics=TOPICS)
    request = groups.DescribeGroupRequest(group_id="team-described")
    assert_only_open(client.groups.DescribeGroup(request))
    responses.cancel()


def test_the_request_session_of_another_principal_cannot_be_used(secured, client):
    def create(caller, session_id, name):
        request_id = metadata.RequestId(session_id=session_id, sequence=1)
        return caller.metadata.CreateTopic(
            metadata.CreateTopicRequest(name=name, request_id=request_id)
        )

    def open_session(caller):
        return caller.metadata.OpenRequestSession(metadata.OpenRequestSessionRequest()).session_id

    other = secured.client(secured.token("other", ("CREATE", "topic:secret")))
    foreign, own = open_session(other), open_session(client)
    create(other, foreign, "secret")
    assert error_from(lambda: create(client, foreign, "own")).reason is Reason.UNKNOWN_SESSION
    assert create(client, own, "own").topic == create(client, own, "own").topic


@pytest.mark.parametrize("node", [0, 1])
def test_a_write_is_allowed_through_any_broker_but_creates_no_topic_without_permission(
    secured, node
):
    writer = secured.client(secured.token(f"writer-{node}", ("WRITE", "topic:logs.*")), node)

    def publish(topic):
        writer.broker.Publish(broker.PublishRequest(topic=topic, records=[broker.PublishRecord()]))

    publish("logs.secret")
    assert "CREATE on topic 'logs.new'" in error_from(lambda: publish("logs.new")).message
