"""The requests of a transactional Kafka producer."""

import datetime

import pytest
from kio.schema.errors import ErrorCode

from millstream.testing import Cluster
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.transactions.errors import code_for
from tests.fakes.kafka_transactions import HOUR, KafkaTransactions
from tests.waiting import wait_until

LOGS = ("logs", 0)


@pytest.mark.parametrize("version", range(5))
def test_a_producer_keeps_its_first_epoch_across_transactions(client, version):
    assert client.producer[1] == 0
    for commit in (True, False, True):
        wait_until(lambda: client.add(LOGS, version=min(version, 3)) == [0])
        assert not client.add_group("readers", version)
        assert not client.end(commit=commit, version=version)


def test_a_repeated_end_succeeds_only_with_the_same_outcome(client):
    assert client.end(commit=True) == ErrorCode.invalid_txn_state
    client.add(LOGS)
    assert [client.end(commit=one) for one in (True, True, False)] == [
        0,
        0,
        ErrorCode.invalid_txn_state,
    ]


def test_old_versions_report_a_fenced_producer_as_an_invalid_epoch(client):
    old = client.producer
    client.start()
    client.producer = old
    for version, code in ((1, ErrorCode.invalid_producer_epoch), (2, ErrorCode.producer_fenced)):
        assert client.add(LOGS, version=version) == [code]
        assert client.add_group("readers", version) == code
        assert client.end(commit=True, version=version) == code
        assert client.init(version + 2, current=old) == code


def test_a_running_producer_gets_the_same_next_epoch_when_it_retries(client):
    producer_id, _ = old = client.producer
    for _ in range(2):
        assert not client.init(current=old)
        assert client.producer == (producer_id, 1)


@pytest.mark.parametrize("timeout", [-HOUR, 0 * HOUR, HOUR + datetime.timedelta(milliseconds=1)])
def test_an_invalid_timeout_is_rejected(client, timeout):
    assert client.init(timeout=timeout) == ErrorCode.invalid_transaction_timeout


def test_invalid_ids_are_rejected(client):
    producer_id, _ = client.producer
    assert client.add_group("") == ErrorCode.invalid_group_id
    assert client.init(current=(producer_id, -1)) == ErrorCode.invalid_request
    client.producer = (-1, 0)
    assert client.end(commit=False) == ErrorCode.invalid_producer_id_mapping
    client.producer = (producer_id, -1)
    assert client.add(LOGS) == [ErrorCode.invalid_producer_epoch]
    client.id = ""
    assert client.init() == ErrorCode.invalid_request


@pytest.mark.parametrize(
    ("partition", "code"),
    [
        (("missing", 0), ErrorCode.unknown_topic_or_partition),
        (("logs", 2), ErrorCode.unknown_topic_or_partition),
        (("logs", -1), ErrorCode.unknown_topic_or_partition),
        (("__consumer_offsets", 0), ErrorCode.topic_authorization_failed),
        (("__transaction_state", 0), ErrorCode.topic_authorization_failed),
    ],
)
def test_no_partition_is_added_if_one_is_invalid(client, partition, code):
    assert client.add(LOGS, partition) == [ErrorCode.operation_not_attempted, code]
    assert client.add() == []
    assert client.listed()[client.id] == "Empty"


def test_another_node_sends_a_producer_to_its_coordinator(at_broker):
    codes = {at_broker.init(), at_broker.add_group("g"), at_broker.end(commit=True)}
    assert {*codes, *at_broker.add(LOGS)} == {ErrorCode.not_coordinator}


@pytest.mark.parametrize("reason", Reason)
def test_clients_retry_every_error_with_an_unknown_outcome(reason):
    assert code_for(ServiceError(reason, "", indeterminate=True)) in {
        ErrorCode.concurrent_transactions,
        ErrorCode.coordinator_load_in_progress,
        ErrorCode.coordinator_not_available,
        ErrorCode.not_coordinator,
    }


def test_only_a_transactional_producer_creates_the_internal_topic():
    with Cluster() as cluster, KafkaTransactions(cluster.kafka_bootstrap, "t") as client:
        assert client.listed() == {}
        assert client.describe().error_code == ErrorCode.transactional_id_not_found
        missing = client.topic("__transaction_state", create=True)
        assert missing.error_code == ErrorCode.unknown_topic_or_partition
        assert client.create("__transaction_state").error_code == ErrorCode.invalid_topic_exception
        client.start()
        assert client.topic("__transaction_state").is_internal
