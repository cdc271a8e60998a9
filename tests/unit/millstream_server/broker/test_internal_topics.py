"""Only nodes may write to internal topics. A node is identified by its certificate, not by the ids
that it sends."""

from collections.abc import Awaitable, Callable

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.runtime.rpc.callers import Callers
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request


async def test_a_client_does_not_write_what_a_coordinator_may(
    start_broker: Callable[..., Awaitable[BrokerNode]],
) -> None:
    """The caller sends the shard's producer id, and a fence batch that would fence the owner."""
    node = await start_broker(callers=Callers("test"))
    offsets = await node.lead("__consumer_offsets", 2)
    fence = batch_of(b"fence", producer_id=9001, attributes=0x20, producer_epoch=900)
    refused = await answer(node, produce_request(offsets, fence, partition=1))
    assert Reason.of_number(refused.error) == "INTERNAL_TOPIC"
    assert "only nodes may write" in refused.message
    logs = await node.lead("logs")
    assert (await answer(node, produce_request(logs, batch_of(b"v")))).base_offset == 0


async def answer(node: BrokerNode, request: pb.ProduceRequest) -> pb.ProduceResult:
    call = node.stub.Produce()
    await call.write(request)
    response = await call.read()
    call.cancel()
    assert isinstance(response, pb.ProduceResponse)
    return response.results[0]
