"""Offsets in transactions through both protocols, with a real transaction coordinator."""

import grpc
import pytest
from kio.schema.errors import ErrorCode

from millstream.v1 import errors_pb2
from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream.v1 import transaction_service_pb2 as pb
from millstream.v1.group_coordinator_service_pb2_grpc import GroupCoordinatorServiceStub
from millstream.v1.transaction_service_pb2_grpc import TransactionServiceStub
from millstream_server.runtime.rpc.errors import error_of
from tests.kafka.schemas import versions
from tests.waiting import wait_until


class Transactional:
    """A producer whose transactions contain only offsets of one group."""

    def __init__(self, channel, group):
        self.group = group
        self._transactions = TransactionServiceStub(channel)
        self._groups = GroupCoordinatorServiceStub(channel)
        self.epoch = self.init()

    def init(self):
        request = pb.InitTransactionsRequest(transactional_id=self.group.id, timeout_ms=600_000)
        return self._transactions.InitTransactions(request).producer

    def add(self, offset=0, *, topic="logs", metadata="", **fields):
        """Add an offset through gRPC, and return its error."""
        request = group_pb.CommitTransactionOffsetsRequest(
            group_id=self.group.id,
            transactional_id=self.group.id,
            producer=self.epoch,
            offsets=[group_pb.OffsetCommit(topic=topic, offset=offset, metadata=metadata)],
            **fields,
        )
        return self._groups.CommitTransactionOffsets(request).results[0].error

    def add_as_kafka(self, offset, version=None, *, topic="logs", **fields):
        usual = {"producer_id": self.epoch.producer_id, "producer_epoch": self.epoch.epoch}
        response = self.group.ask(
            "txn_offset_commit",
            version,
            transactional_id=self.group.id,
            group_id=self.group.id,
            topics=[{"name": topic, "partitions": [{"committed_offset": offset}]}],
            **usual | fields,
        )
        return response.topics[0].partitions[0].error_code

    def end(self, *, commit):
        request = pb.EndTransactionRequest(
            transactional_id=self.group.id, producer=self.epoch, commit=commit
        )
        self.epoch = self._transactions.EndTransaction(request).producer

    def fetch(self, *, stable):
        """Return the metadata of the committed offsets, or the reason of the failure."""
        request = group_pb.FetchOffsetsRequest(group_id=self.group.id, require_stable=stable)
        try:
            return [one.metadata for one in self._groups.FetchOffsets(request).offsets]
        except grpc.RpcError as error:
            return error_of(error).reason

    def fetch_as_kafka(self, version):
        asked = {
            "group_id": self.group.id,
            "topics": [{"name": "logs", "partition_indexes": [0, 1]}],
        }
        fields = asked if version < 8 else {"groups": [asked]}
        response = self.group.ask("offset_fetch", version, require_stable=True, **fields)
        result = response if version < 8 else response.groups[0]
        assert not result.error_code
        return [(one.committed_offset, one.error_code) for one in result.topics[0].partitions]


@pytest.fixture
def producer(cluster, group):
    with grpc.insecure_channel(cluster.bootstrap_servers) as channel:
        yield Transactional(channel, group)


def test_a_grpc_offset_is_unstable_until_its_transaction_ends(producer):
    assert not producer.add(metadata="committed")
    assert producer.fetch(stable=True) == "UNSTABLE_OFFSET_COMMIT"
    assert producer.fetch(stable=False) == []
    producer.end(commit=True)
    wait_until(lambda: producer.fetch(stable=True) == ["committed"])
    assert not producer.add(metadata="aborted")
    producer.end(commit=False)
    wait_until(lambda: producer.fetch(stable=True) == ["committed"])


def test_a_grpc_commit_reports_its_invalid_offsets_and_an_unknown_member(producer):
    assert producer.add(topic="missing") == errors_pb2.ERROR_REASON_UNKNOWN_TOPIC
    assert producer.add(metadata="m" * 5000) == errors_pb2.ERROR_REASON_INVALID_REQUEST
    with pytest.raises(grpc.RpcError) as caught:
        producer.add(member_id="m", member_epoch=1)
    assert error_of(caught.value).reason == "UNKNOWN_MEMBER"
    assert producer.fetch(stable=True) == []


def test_a_new_producer_discards_the_offsets_of_the_producer_that_it_fences(producer):
    assert not producer.add()
    producer.init()
    assert producer.fetch(stable=True) == []
    with pytest.raises(grpc.RpcError) as caught:
        producer.add()
    assert error_of(caught.value).reason == "PRODUCER_FENCED"


@pytest.mark.parametrize("version", versions("txn_offset_commit"))
def test_kafka_commits_an_offset_in_a_transaction_in_every_version(producer, version):
    assert producer.add_as_kafka(7, version) is ErrorCode.invalid_txn_state
    assert not producer.add()  # This adds the group, like AddOffsetsToTxn.
    assert not producer.add_as_kafka(7, version)
    producer.end(commit=True)
    wait_until(lambda: producer.fetch_as_kafka(7) == [(7, 0), (-1, 0)])
    producer.init()
    assert producer.add_as_kafka(8, version) is ErrorCode.invalid_producer_epoch


@pytest.mark.parametrize("version", [7, 9])
def test_offset_fetch_reports_an_unstable_offset_in_its_partition(producer, group, version):
    assert not group.commit(0)
    assert not producer.add()
    assert producer.fetch_as_kafka(version) == [(-1, ErrorCode.unstable_offset_commit), (-1, 0)]
    assert group.committed(version).committed_offset == 0


def test_txn_offset_commit_rejects_invalid_requests_with_errors_that_clients_know(producer, group):
    assert not producer.add()
    epoch = group.poll(0).member_epoch
    assert not producer.add_as_kafka(7, member_id="m", generation_id_or_member_epoch=epoch)
    for code, fields in [
        (
            ErrorCode.illegal_generation,
            {"member_id": "m", "generation_id_or_member_epoch": epoch + 1},
        ),
        (
            ErrorCode.unknown_member_id,
            {"member_id": "other", "generation_id_or_member_epoch": epoch},
        ),
        (ErrorCode.unknown_topic_or_partition, {"topic": "missing"}),
        (ErrorCode.invalid_producer_id_mapping, {"producer_id": -1}),
        (ErrorCode.invalid_producer_epoch, {"producer_epoch": -1}),
    ]:
        assert producer.add_as_kafka(7, **fields) is code
