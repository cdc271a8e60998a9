"""Real transactions against the ACLs and the audit log, on gRPC and on the Kafka port."""

from dataclasses import replace

import pytest
from structlog.testing import CapturingLogger

from millstream import Admin, Consumer, PermissionDeniedError, Producer, TopicPartition
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1.record_pb2 import RecordBatch
from millstream_protocol.errors import Reason
from millstream_server.runtime.rpc import audit
from tests.cluster.plain_client import encode
from tests.fakes.reading import read
from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, produce, request
from tests.security.secured import acl, error_from, secured_cluster
from tests.waiting import wait_until

STATE = "__transaction_state"
INVALID_TOPIC, ID_DENIED = 17, 53


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("transactions")) as one:
        yield one


@pytest.fixture
def name(secured, request):
    """The name of the test's user, topic, group and transactional id."""
    secured.create_topic(request.node.name)
    return request.node.name


@pytest.fixture
def admin(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin


@pytest.fixture
def token(secured, name):
    return secured.token(
        name,
        ("WRITE", f"transactional_id:{name}"),
        ("WRITE", f"topic:{name}"),
        ("READ", f"topic:{name}"),
        ("READ", f"group:{name}"),
    )


@pytest.fixture
def producer(secured, name, token):
    """A producer with the minimal permissions, and an open transaction with one record."""
    with Producer(
        bootstrap_servers=secured.addresses,
        token=token,
        transactional_id=name,
        transaction_timeout_ms=3_600_000,
    ) as producer:
        producer.begin_transaction()
        producer.send_and_wait(name, b"first")
        yield producer


def topic_id(secured, name):
    asked = metadata.DescribeTopicsRequest(names=[name])
    return secured.admin.metadata.DescribeTopics(asked).topics[0].topic_id


def produce_error(client, topic_id, transactional_id=""):
    entry = {"topic_id": topic_id, "batches": [RecordBatch.FromString(encode([b"v"]))]}
    asked = broker.ProduceRequest(
        acks=broker.ACKS_ALL, transactional_id=transactional_id, partitions=[entry]
    )
    responses = client.broker.Produce(iter([asked]))
    try:
        return Reason.of_number(next(responses).results[0].error)
    finally:
        responses.cancel()


def test_the_minimal_acls_allow_records_and_offsets(secured, admin, producer, name, token):
    producer.commit_transaction()
    with Consumer(
        name,
        bootstrap_servers=secured.addresses,
        token=token,
        group_id=name,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    ) as consumer:
        assert read(consumer, 1) == ["first"]
        with producer.transaction():
            producer.send_offsets(consumer, {TopicPartition(name, 0): 1})
        wait_until(lambda: TopicPartition(name, 0) in admin.list_group_offsets(name))


def test_another_user_cannot_add_to_an_open_transaction(secured, producer, name):
    """Only the first batch is checked with the coordinator, so the broker must check the ACL."""
    permissions = [("ALL", f"topic:{name}"), ("ALL", f"group:{name}")]
    token = secured.token(f"not-{name}", *permissions, ("DESCRIBE", f"transactional_id:{name}"))
    error = produce_error(secured.client(token), topic_id(secured, name), name)
    assert error is Reason.PERMISSION_DENIED
    with logged_in(secured.cluster.kafka_bootstrap, token) as client:
        records = replace(produce(-1, name), transactional_id=name)
        assert codes(client.call(records)) == {ID_DENIED}
        offsets = {"transactional_id": name, "group_id": name}
        offsets["topics"] = [{"name": name, "partitions": [{}]}]
        for version in range(5):
            assert codes(client.call(request("txn_offset_commit", version, offsets))) == {ID_DENIED}
    producer.commit_transaction()


def test_descriptions_omit_what_the_user_may_not_describe(secured, producer, name):
    user = f"not-{name}"
    with Admin(bootstrap_servers=secured.addresses, token=secured.token(user)) as other:
        assert other.list_transactions() == []
        secured.add_acls(acl(user, "DESCRIBE", f"transactional_id:{name}"))
        [listed] = other.list_transactions()
        assert (listed.state, listed.partitions) == ("ongoing", ())
        assert other.describe_transaction(name).partitions == ()
        with pytest.raises(PermissionDeniedError):
            other.abort_transaction(name)
    producer.commit_transaction()


def test_a_group_hides_the_pending_offsets_of_other_topics(secured, admin, producer, name, token):
    partition = TopicPartition(name, 0)
    with Consumer(
        bootstrap_servers=secured.addresses, token=token, group_id=name, enable_auto_commit=False
    ) as consumer:
        consumer.assign([partition])
        producer.send_offsets(consumer, {partition: 0})
    limited = secured.token(f"not-{name}", ("DESCRIBE", f"group:{name}"))
    with Admin(bootstrap_servers=secured.addresses, token=limited) as other:
        assert other.describe_groups([name])[0].pending_offsets == ()
    assert admin.describe_groups([name])[0].pending_offsets == (partition,)
    producer.commit_transaction()


def test_not_even_a_super_user_may_write_to_the_state_topic(secured, producer):
    producer.commit_transaction()
    assert produce_error(secured.admin, topic_id(secured, STATE)) is Reason.INTERNAL_TOPIC
    publish = broker.PublishRequest(topic=STATE, records=[{}])
    assert error_from(lambda: secured.admin.broker.Publish(publish)).reason is Reason.INTERNAL_TOPIC
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as client:
        assert codes(client.call(produce(-1, STATE))) == {INVALID_TOPIC}


def test_an_abort_on_the_kafka_port_is_audited(secured, admin, producer, name, monkeypatch):
    log = CapturingLogger()
    monkeypatch.setattr(audit, "_log", log)
    found = admin.describe_transaction(name)
    marker = {"producer_id": found.producer_id, "producer_epoch": found.producer_epoch}
    marker["topics"] = [{"name": name, "partition_indexes": [0]}]
    with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as client:
        assert codes(client.call(request("write_txn_markers", 1, {"markers": [marker]}))) == {0}
    [line] = [call.kwargs for call in log.calls]
    assert (line["action"], line["result"]) == ("AbortTransaction", "done")
    assert (line["transactional_id"], line["topic"]) == (name, name)
    producer.abort_transaction()
