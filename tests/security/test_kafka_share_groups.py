"""The ACLs and quotas of share groups on the Kafka port, on each of two nodes."""

import uuid

import pytest
from kio.schema.errors import ErrorCode

from millstream.v1 import security_service_pb2 as pb
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream.v1.queue_service_pb2 import DescribeQueueRequest
from tests.fakes.kafka_admin import KafkaAdmin
from tests.fakes.kafka_share import (
    ACCEPT,
    GROUP_CONFIG,
    REJECT,
    ShareMember,
    acquired,
    configure,
    only_partition,
)
from tests.security.kafka_requests import codes
from tests.security.secured import acl, secured_cluster
from tests.waiting import wait_until

_CONFIG = {"authentication.mode": "optional", "offsets.topic.num.partitions": 1}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("shared"), 2, _CONFIG) as running:
        yield running


@pytest.fixture(params=[0, 1])
def member(secured, request):
    """May read a new topic in a group of the same name. One of the two nodes must forward."""
    name = uuid.uuid4().hex
    secured.create_topic(name)
    allow(secured, f"READ topic:{name}", f"READ group:{name}", f"ALTER_CONFIGS group:{name}")
    address = secured.cluster.kafka_bootstrap.split(",")[request.param]
    with ShareMember(address, name, name, client_id=name) as member:
        wait_until(lambda: not configure(member, name, auto_offset_reset="earliest").error_code)
        yield member


def allow(secured, *permissions, deny=False):
    secured.add_acls(*(acl("ANONYMOUS", *one.split(), deny=deny) for one in permissions))


def send(secured, member, value=b"job"):
    secured.admin.broker.Publish(PublishRequest(topic=member.name, records=[{"value": value}]))


def test_a_revoked_permission_applies_to_the_partitions_of_an_open_session(secured, member):
    send(secured, member)
    assert acquired(member.take()) == [(0, 0, 1)]
    allow(secured, f"READ topic:{member.name}", deny=True)
    denied = ErrorCode.topic_authorization_failed
    wait_until(lambda: member.acknowledge((5, 5, ACCEPT)) == denied)
    send(secured, member)
    found = only_partition(member.fetch(topics=()))
    assert (found.error_code, found.records) == (denied, b"")


def test_a_rejected_record_stays_until_its_member_may_write_dead_letters(secured, member):
    def described():
        return secured.admin.queues.DescribeQueue(DescribeQueueRequest(group_id=member.name)).queue

    configure(member, member.name, auto_offset_reset=None)
    send(secured, member)
    found = member.ask("find_coordinator", 3, key=member.name)
    with ShareMember(f"{found.host}:{found.port}", member.name, member.name) as joined:
        assert not joined.join().error_code
        assert acquired(member.take()) == [(0, 0, 1)]
        assert not member.acknowledge((0, 0, REJECT))
        assert (described().partitions[0].depth, described().dead_letter_topics) == (1, {})
        allow(secured, f"WRITE topic:{member.name}.failed", f"CREATE topic:{member.name}.failed")
        wait_until(lambda: joined.heartbeat() and described().partitions[0].dead_letters == 1)


def test_describing_the_settings_of_a_group_needs_only_describe_configs(secured, member):
    other = f"{member.name}-other"
    allow(secured, f"DESCRIBE_CONFIGS group:{other}")
    assert member.configs(other, GROUP_CONFIG)["share.delivery.count.limit"].value == "5"
    denied = configure(member, other, delivery_count_limit=2).error_code
    assert denied == ErrorCode.group_authorization_failed


def test_offsets_of_a_hidden_topic_are_neither_listed_nor_changed(secured, member):
    send(secured, member)
    member.take()
    allow(secured, f"ALL topic:{member.name}", deny=True)
    allow(secured, f"DELETE group:{member.name}")
    found = member.ask("find_coordinator", 3, key=member.name)
    topics = [{"topic_name": member.name}]

    def describe(topics):
        asked = [{"group_id": member.name, "topics": topics}]
        return coordinator.ask("describe_share_group_offsets", groups=asked).groups[0]

    with KafkaAdmin(f"{found.host}:{found.port}") as coordinator:
        deleted = coordinator.ask("delete_share_group_offsets", group_id=member.name, topics=topics)
        assert codes(deleted) == {0, ErrorCode.topic_authorization_failed}
        assert describe(None).topics == ()
        (topic,) = describe([{"topic_name": member.name, "partitions": (0,)}]).topics
        assert codes(topic) == {ErrorCode.topic_authorization_failed}


def test_fetched_records_are_charged_to_the_consumer_quota(secured, member):
    entity = pb.QuotaEntity(client_id=member.name)
    quota = {"consumer_byte_rate": 1_000}
    secured.admin.security.AlterQuotas(pb.AlterQuotasRequest(entity=entity, set=quota))
    member.ask("describe_configs", resources=())  # This brings the node's image up to date.
    send(secured, member, bytes(100_000))
    response = member.fetch(wait_ms=20_000)
    assert acquired(only_partition(response)) == [(0, 0, 1)]
    assert response.throttle_time
