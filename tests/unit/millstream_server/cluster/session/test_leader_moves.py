"""The response to a drain or an election reports the outcome of its handovers."""

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import Handover
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.session.leader_moves import await_leader_moves

MOVED = {"leader_id": 2, "handover": None}


async def respond(metadata, request, response, *changes):
    """Node 1 is handing a partition over. Each change happens once the response waits for it."""
    pending = list(changes)

    async def image_at(version):
        if metadata.image.version < version:
            metadata.change_partition("logs", 0, **pending.pop(0))
        return metadata.image

    metadata.change_partition("logs", 0, handover=Handover(2))
    response.version = metadata.image.version
    await await_leader_moves(request, response, image_at)
    assert not pending, "the response did not wait for the end of the handover"
    assert response.version == metadata.image.version


async def elect(metadata, *changes):
    topic_id = metadata.create_topic("logs", [1], replicas=[(2, 1, 3)])
    request, response = pb.ExecuteRequest(), pb.ExecuteResponse()
    request.elect_leaders.kind = public.ELECTION_KIND_PREFERRED
    request.elect_leaders.partitions.add()
    result = response.elect_leaders.results.add(topic_id=topic_id, partition=0, leader_id=2)
    await respond(metadata, request, response, *changes)
    return result


async def test_a_drain_is_complete_only_when_the_leader_has_moved(metadata):
    metadata.create_topic("logs", [1], replicas=[(2, 1, 3)])
    request = pb.ExecuteRequest()
    request.drain_broker.node_id = 1
    await respond(metadata, request, pb.ExecuteResponse(), {"isr": (2, 1)}, MOVED)


async def test_an_election_is_complete_only_when_the_leader_has_moved(metadata):
    result = await elect(metadata, {"isr": (2, 1)}, MOVED)
    assert (result.leader_id, bool(result.error)) == (2, False)


async def test_an_election_fails_if_its_handover_keeps_the_leader(metadata):
    result = await elect(metadata, {"handover": None})
    assert (result.leader_id, bool(result.error)) == (1, True)
