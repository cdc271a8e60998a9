"""Commits that race with their transaction's outcome, and fetches that wait for it."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest
from msgspec.structs import replace

from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.serving.transaction_commits import TransactionCommits
from tests.fakes.coordinator_node import QUICK, CoordinatorCluster, CoordinatorNode
from tests.fakes.group_shard import refused

FETCH = group_pb.FetchOffsetsRequest(group_id="g")


class Transaction:
    """Transaction 1 of producer 1, which holds offset 7 for the group "g"."""

    def __init__(self, node, topic_id):
        self.node, self._topic_id = node, topic_id

    async def add(self, during_join=None):
        async def join(request):
            if during_join is not None:
                await during_join()
            return 1

        offsets = [OffsetCommit(self._topic_id, 0, 7)]
        await TransactionCommits(self.node.app.shards, join).commit(
            pb.JoinTransactionRequest(group_id="g", producer={"producer_id": 1}),
            lambda joined, core, now: core.transactions.commit(joined, "", 0, offsets, {}, now),
        )

    async def commit(self, image_version=0):
        outcome = pb.TransactionOutcome(producer_id=1, number=1, committed=True)
        request = pb.EndPendingOffsetsRequest(
            group_id="g", outcome=outcome, image_version=image_version
        )
        await self.node.app.transaction_commits.end_pending_offsets(request, None)

    async def waiting_fetch(self):
        fetch = asyncio.ensure_future(self.node.stub.FetchOffsets(FETCH, timeout=60))
        done, _ = await asyncio.wait([fetch], timeout=0.2)
        assert not done
        return fetch


@asynccontextmanager
async def transaction_in(cluster):
    """The coordinator waits for an outcome for longer than any test runs."""
    topic_id = cluster.metadata.create_topic("logs", [99])
    config = replace(QUICK, pending_offsets_wait_ms=3_600_000)
    async with CoordinatorNode(cluster, config=config) as node:
        await node.ask("FetchOffsets", FETCH)
        yield Transaction(node, topic_id)


async def test_a_fetch_without_require_stable_waits_for_the_outcome():
    async with transaction_in(CoordinatorCluster()) as transaction:
        await transaction.add()
        fetch = await transaction.waiting_fetch()
        await transaction.commit()
        assert [one.offset for one in (await fetch).offsets] == [7]


async def test_a_waiting_fetch_fails_when_the_shard_is_released():
    cluster = CoordinatorCluster()
    async with transaction_in(cluster) as transaction:
        await transaction.add()
        fetch = await transaction.waiting_fetch()
        cluster.lease(None)
        with pytest.raises(grpc.RpcError) as caught:
            await fetch
        assert caught.value.code() is not grpc.StatusCode.DEADLINE_EXCEEDED


async def test_an_outcome_that_arrives_during_the_join_leaves_no_pending_offset():
    async with transaction_in(CoordinatorCluster()) as transaction:
        with refused("INVALID_TRANSACTION_STATE"):
            await transaction.add(during_join=transaction.commit)
        assert not (await transaction.node.ask("FetchOffsets", FETCH)).offsets


async def test_an_outcome_is_rejected_until_the_image_shows_the_lease_of_its_sender():
    """Otherwise a later join could reach a former owner, for which the transaction is open."""

    async def stays_behind(version, **_):
        raise ServiceError(Reason.TIMED_OUT, f"the image has not reached version {version}")

    async with transaction_in(CoordinatorCluster()) as transaction:
        view = transaction.node.view
        view.wait_for_version = stays_behind
        await transaction.commit(view.image.version)
        with refused("TIMED_OUT"):
            await transaction.commit(view.image.version + 1)


@pytest.mark.parametrize(
    ("reason", "reported"),
    [
        (Reason.NOT_COORDINATOR, "COORDINATOR_LOADING"),
        (Reason.CONCURRENT_TRANSACTIONS, "COORDINATOR_LOADING"),
        (Reason.INTERNAL, "COORDINATOR_LOADING"),
        (Reason.PRODUCER_FENCED, "PRODUCER_FENCED"),
    ],
)
async def test_a_failed_join_is_retriable_unless_the_transaction_is_lost(reason, reported):
    async def fail():
        raise ServiceError(reason, "the join failed")

    async with transaction_in(CoordinatorCluster()) as transaction:
        with refused(reported):
            await transaction.add(during_join=fail)
