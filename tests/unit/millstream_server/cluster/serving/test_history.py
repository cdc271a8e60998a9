"""A restored cluster is recognised by a client's history token, and repeats no producer id."""

import grpc
import pytest

from millstream.testing import Cluster
from millstream.v1 import metadata_service_pb2 as public
from millstream.v1 import metadata_service_pb2_grpc as public_grpc
from millstream_server.cluster.serving.history import ClusterHistory
from tests.fakes import metadata_images as images
from tests.fakes.metadata_cluster import running_cluster

BACKUP = images.image_with(1, 2, 3)


def restarted(image, *node_ids, incarnation):
    for node_id in node_ids:
        image = images.after(image, images.fence(image, node_id))
        image = images.after(image, images.register(node_id, incarnation=incarnation + node_id))
        image = images.after(image, images.unfence(image, node_id))
    return image


def with_topics(image, count):
    return images.after(image, *(images.add_topic(n + 1, (1,)) for n in range(count)))


SEEN = ClusterHistory.decode(ClusterHistory.of(restarted(BACKUP, 1, 2, 3, incarnation=10)).encode())


def test_restarts_and_new_topics_continue_a_history():
    image = restarted(BACKUP, 1, 2, 3, incarnation=10)
    assert not SEEN.diverges_from(image)
    assert not SEEN.diverges_from(with_topics(restarted(image, 3, 1, 2, 3, incarnation=20), 5))


@pytest.mark.parametrize(
    "order",
    [(), (1,), (1, 2, 3), (3, 1, 2), (1, 2, 3, 3), (1, 1, 1, 1)],
    ids=lambda order: f"restarts {order}",
)
def test_a_restore_is_recognised_even_when_its_version_is_higher(order):
    image = BACKUP
    for number, node_id in enumerate(order):
        image = restarted(image, node_id, incarnation=100 + 10 * number)
    image = with_topics(image, 20)
    assert image.version > SEEN.version
    assert SEEN.diverges_from(image)


def test_a_current_image_with_a_lower_version_was_restored():
    assert ClusterHistory.of(with_topics(BACKUP, 1)).diverges_from(BACKUP)


@pytest.mark.parametrize("token", [b"x", bytes(9), bytes(8 + 20 * 9)])
def test_a_malformed_history_token_is_rejected(token):
    with pytest.raises(ValueError, match="history"):
        ClusterHistory.decode(token)


async def test_a_watch_reports_whether_the_history_of_its_client_has_diverged():
    async with running_cluster() as cluster:
        node = await cluster.node(1)
        await node.view.wait_registered()
        async with grpc.aio.insecure_channel(node.identity.address) as channel:

            async def first(history):
                request = public.WatchClusterRequest(history=history)
                watch = public_grpc.MetadataServiceStub(channel).WatchCluster(request)
                try:
                    return await watch.read()
                finally:
                    watch.cancel()

            new = await first(b"")
            assert not new.diverged
            assert not (await first(new.history)).diverged
            assert (await first(ClusterHistory(new.version + 100, ()).encode())).diverged
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await first(b"not a token")
            assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


def test_clusters_that_start_from_the_same_state_issue_different_producer_ids():
    issued = []
    for _ in range(3):
        with Cluster() as cluster, grpc.insecure_channel(cluster.bootstrap_servers) as channel:
            allocate = public_grpc.MetadataServiceStub(channel).AllocateProducerId
            issued += [allocate(public.AllocateProducerIdRequest()).producer_id for _ in range(3)]
    assert len(set(issued)) == len(issued)
    assert all(2**32 < one < 2**63 for one in issued)
