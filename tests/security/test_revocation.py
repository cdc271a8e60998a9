"""Open calls end when their caller loses a permission or a credential."""

import queue

import pytest

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import search_service_pb2 as search
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.serving import guard
from tests.security.secured import acl, error_from, secured_cluster
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), brokers=2) as running:
        yield running


def topic_with_a_record(secured, name):
    topic = secured.create_topic(name)
    record = broker.PublishRecord(value=b"line")
    secured.admin.broker.Publish(broker.PublishRequest(topic=name, records=[record]))
    return topic


def subscribe(client, topic):
    responses = client.broker.Subscribe(
        broker.SubscribeRequest(topic=topic, start=broker.Position(earliest=True))
    )
    assert next(responses).records[0].value == b"line"
    return responses


@pytest.mark.parametrize("node", [0, 1])
def test_a_subscription_ends_when_its_acl_is_deleted(secured, node):
    name = f"deleted-acl-{node}"
    topic_with_a_record(secured, name)
    token = secured.token(name, ("READ", f"topic:{name}"))
    responses = subscribe(secured.client(token, node), name)
    secured.remove_acls(pb.Acl(principal=f"User:{name}"))
    error = error_from(lambda: list(responses))
    assert error.reason is Reason.PERMISSION_DENIED
    assert error.message == f"User:{name} does not have the permission READ on topic '{name}'"


def test_audit_mode_keeps_logging_an_open_subscription(tmp_path, monkeypatch):
    logged = []
    monkeypatch.setattr(SecurityAudit, "denied", lambda _, *what, **how: logged.append(what[1:]))
    monkeypatch.setattr(guard, "_REVIEWS_PER_REPORT", 1)
    with secured_cluster(tmp_path, config={"authorization.mode": "audit"}) as secured:
        topic_with_a_record(secured, "audited")
        responses = subscribe(secured.client(secured.token("reader")), "audited")
        logged.clear()
        wait_until(lambda: len(logged) >= 2)
        responses.cancel()
    assert set(logged) == {("Subscribe", "READ", "topic 'audited'")}


def test_a_subscription_survives_an_unrelated_change(secured):
    topic_with_a_record(secured, "kept")
    topic_with_a_record(secured, "dropped")
    client = secured.client(secured.token("two", ("READ", "topic:kept"), ("READ", "topic:dropped")))
    kept, dropped = subscribe(client, "kept"), subscribe(client, "dropped")
    secured.add_acls(acl("two", "ALL", "topic:dropped", deny=True))
    assert error_from(lambda: list(dropped)).reason is Reason.PERMISSION_DENIED
    record = broker.PublishRecord(value=b"later")
    secured.admin.broker.Publish(broker.PublishRequest(topic="kept", records=[record]))
    assert next(kept).records[0].value == b"later"
    kept.cancel()


def test_a_subscription_ends_when_its_token_is_revoked(secured):
    topic_with_a_record(secured, "revoked")
    token = secured.token("revoked", ("READ", "topic:revoked"))
    client = secured.client(token, 1)
    responses = subscribe(client, "revoked")
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=token))
    assert error_from(lambda: list(responses)).reason is Reason.UNAUTHENTICATED
    error = error_from(lambda: client.security.DescribeCaller(pb.DescribeCallerRequest()))
    assert error.reason is Reason.UNAUTHENTICATED


def test_a_subscription_ends_when_its_token_expires(secured):
    topic_with_a_record(secured, "expiring")
    secured.add_acls(acl("expiring", "READ", "topic:expiring"))
    request = pb.CreateTokenRequest(user="expiring", lifetime_ms=3_600_000)
    responses = subscribe(
        secured.client(secured.admin.security.CreateToken(request).secret), "expiring"
    )
    secured.cluster.advance(3600)
    error = error_from(lambda: list(responses))
    assert (error.reason, error.message) == (Reason.UNAUTHENTICATED, "the token has expired")


@pytest.mark.parametrize(
    ("entries", "reason"),
    [
        (["tail.*"], Reason.UNAVAILABLE),
        (["tail.a"], Reason.PERMISSION_DENIED),
        (["tail.a", "tail.*"], Reason.UNAVAILABLE),
    ],
)
def test_a_tail_continues_without_a_lost_topic_unless_it_names_the_topic(secured, entries, reason):
    user = "+".join(entries).replace("*", "all")
    error_from(lambda: topic_with_a_record(secured, "tail.a"))
    client = secured.client(secured.token(user, ("READ", "topic:tail.*")))
    request = search.SearchRequest(topics=entries, follow=True)
    responses = client.search.Search(request)
    request.cursor = next(responses).cursor
    secured.add_acls(acl(user, "READ", "topic:tail.a", deny=True))
    assert error_from(lambda: list(responses)).reason is reason
    responses = client.search.Search(request)
    if "tail.a" in entries:
        assert error_from(lambda: list(responses)).reason is Reason.PERMISSION_DENIED
        return
    for response in responses:
        assert not response.hits
        [failure] = response.progress.failures
        assert (failure.topic, failure.error) == ("tail.a", Reason.PERMISSION_DENIED.number)
        if response.progress.following:
            break
    responses.cancel()


def test_a_fetch_stream_must_reconnect_and_is_then_denied_without_offsets(secured):
    topic = topic_with_a_record(secured, "fetched")
    node = topic.partitions[0].leader_id - 2
    client = secured.client(secured.token("fetcher", ("READ", "topic:fetched")), node)
    requests = queue.SimpleQueue()

    def fetch():
        position = broker.FetchPosition(topic_id=topic.topic_id, partition=0, offset=0)
        first = broker.FetchRequest(positions=[position], credit_bytes=1 << 20)
        return client.broker.Fetch(
            one for part in ([first], iter(requests.get, None)) for one in part
        )

    responses = fetch()
    assert not next(responses).partitions[0].error
    secured.remove_acls(pb.Acl(principal="User:fetcher"))
    assert error_from(lambda: list(responses)).reason is Reason.UNAVAILABLE
    responses = fetch()
    [entry] = next(responses).partitions
    assert entry.error == Reason.PERMISSION_DENIED.number
    assert (entry.high_watermark, entry.leader_epoch) == (0, 0)
    assert "fetched" not in entry.message
    responses.cancel()
    requests.put(None)
    requests.put(None)


def test_a_watch_must_reconnect_when_it_gains_a_topic(secured):
    secured.create_topic("granted")
    client = secured.client(secured.token("watcher"))
    request = metadata.WatchClusterRequest(topics=["granted"])
    responses = client.metadata.WatchCluster(request)
    assert next(responses).missing_topics == ["granted"]
    secured.add_acls(acl("watcher", "WRITE", "topic:granted"))
    assert error_from(lambda: list(responses)).reason is Reason.UNAVAILABLE
    responses = client.metadata.WatchCluster(request)
    assert [topic.name for topic in next(responses).topics] == ["granted"]
    responses.cancel()
