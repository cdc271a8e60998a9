"""Collects the readers of topics from all coordinators, and selects those that a caller may see."""

from collections.abc import Iterable
from typing import NamedTuple

from millstream.v1 import record_service_pb2 as pb
from millstream_metadata.image import Image, NodeState
from millstream_protocol.v1 import reader_service_pb2 as reader_pb
from millstream_protocol.v1.reader_service_pb2_grpc import ReaderServiceStub
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.cluster.fan_out import TIMEOUT_S, ask_each
from millstream_server.runtime.rpc.access import GROUP, TOPIC, Access, Operation
from millstream_server.runtime.rpc.forwarding import forward


class AllReaders(NamedTuple):
    """The responses of the coordinators, regardless of any client's permissions."""

    readers: list[pb.TopicReader]
    omissions: list[str]
    dead_letter_topics: set[str]


async def collect_readers(
    peers: Peers, image: Image, topics: Iterable[str], record: pb.RecordPlace | None = None
) -> AllReaders:
    """Return the readers of these topics, or of all topics, sorted by id."""
    request = reader_pb.GetReadersRequest(topics=topics, record=record)

    async def ask(node: NodeState) -> reader_pb.GetReadersResponse:
        method = ReaderServiceStub(peers.channel(image, node.node_id)).GetReaders
        return await forward(method, request, None, TIMEOUT_S)

    owner_ids = {lease.owner_id for lease in image.shards}
    # Without shards, the first group may have just been created through another node.
    nodes = [
        node
        for node in image.nodes.values()
        if node.node_id in owner_ids or (node.may_coordinate and not owner_ids)
    ]
    responses, failures = await ask_each(nodes, ask)
    served = {shard for response in responses.values() for shard in response.shards}
    omissions = set()
    for lease in image.shards:
        if lease.shard not in served:
            cause = "their coordinator is changing"
            if lease.owner_id is not None and lease.owner_id in failures:
                cause = f"coordinator {lease.owner_id} {failures[lease.owner_id]}"
            omissions.add(f"Groups and queues may be missing, because {cause}.")
    # A shard that moves meanwhile may be reported by two coordinators.
    by_id = {
        (reader.group_id, reader.is_queue): reader
        for response in responses.values()
        for reader in response.readers
    }
    return AllReaders(
        [by_id[key] for key in sorted(by_id)],
        sorted(omissions),
        {name for response in responses.values() for name in response.dead_letter_topics},
    )


def visible_readers(found: AllReaders, access: Access) -> pb.TopicReaders:
    """Omit the topics and the readers that a caller may not describe. A caller who may read or
    delete a topic learns whether it has hidden readers, so that a preview does not mislead."""
    result = pb.TopicReaders(omissions=found.omissions)
    has_hidden = False
    for reader in found.readers:
        topics = [name for name in reader.topics if access.permits(TOPIC, name, Operation.DESCRIBE)]
        if not topics:
            continue
        if access.permits(GROUP, reader.group_id, Operation.DESCRIBE):
            result.visible.append(reader)
            result.visible[-1].topics[:] = topics
        else:
            has_hidden |= any(
                access.permits(TOPIC, name, operation)
                for name in topics
                for operation in (Operation.READ, Operation.DELETE)
            )
    if has_hidden:
        result.omissions.append("There are further groups or queues, which you may not see.")
    return result
