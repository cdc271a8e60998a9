"""Lists the queues of all coordinators for a broker's own use."""

from millstream.v1.queue_service_pb2 import ListQueuesRequest, ListQueuesResponse
from millstream_metadata.image import Image
from millstream_protocol.errors import ServiceError
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.cluster.fan_out import TIMEOUT_S
from millstream_server.runtime.rpc.forwarding import forward

# The list waits for the coordinators, which wait for the leaders.
_TIMEOUT_S = 3 * TIMEOUT_S


async def list_queues(peers: Peers, image: Image, own_id: int) -> ListQueuesResponse:
    """Call this broker's own `QueueService`, regardless of any client's permissions. A failure
    becomes one of the response's problems."""
    if not image.queue_shards:
        return ListQueuesResponse()
    try:
        method = peers.queue_stub(image, own_id).ListQueues
        listing: ListQueuesResponse = await forward(method, ListQueuesRequest(), None, _TIMEOUT_S)
    except ServiceError as error:
        return ListQueuesResponse(problems=[error.message])
    return listing
