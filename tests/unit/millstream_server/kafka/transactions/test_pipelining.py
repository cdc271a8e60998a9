"""The order of a connection's requests while a transactional request waits."""

import asyncio

from kio.schema.end_txn.v1 import EndTxnRequest
from kio.schema.heartbeat.v0 import HeartbeatRequest

from millstream_server.kafka.port.exchange import by_tasks
from millstream_server.kafka.port.limits import Limits
from millstream_server.kafka.port.server import KafkaServer
from millstream_server.kafka.protocol.denials import nothing_to_deny
from millstream_server.kafka.protocol.messages import end_txn, heartbeat
from millstream_server.kafka.protocol.route import Route
from millstream_server.kafka.transactions.pipelining import PipelinedRoutes
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.transport.time_budget import TimeBudget
from tests.fakes.kafka_client import KafkaClient
from tests.waiting import until


async def test_a_heartbeat_overtakes_a_transactional_request_but_another_one_does_not():
    events, written = [], asyncio.Event()

    async def end(request, call):
        events.append(f"begin {request.transactional_id}")
        await written.wait()
        events.append(f"end {request.transactional_id}")
        return end_txn.EndTxnResponse()

    async def beat(request, call):
        events.append("heartbeat")
        return heartbeat.HeartbeatResponse()

    def ending(name):
        return EndTxnRequest(transactional_id=name, producer_id=1, producer_epoch=0, committed=True)

    rest = Operation.NONE, always(), nothing_to_deny
    server = KafkaServer(
        "127.0.0.1:0", Limits(1 << 20, 100, 600_000), TimeBudget(), tls=None, on_refused=print
    )
    ends = PipelinedRoutes().adapt(Route(end_txn.API, end, *rest))
    server.start([ends, by_tasks(Route(heartbeat.API, beat, *rest))])
    try:
        with KafkaClient(f"127.0.0.1:{server.port}") as client:
            client.send(ending("a"))
            client.send(HeartbeatRequest(group_id="g", generation_id=1, member_id="m"))
            await until(lambda: "heartbeat" in events)
            written.set()
            for _ in range(2):
                await asyncio.to_thread(client.receive)
            assert events == ["begin a", "heartbeat", "end a"]

            events.clear()
            written.clear()
            client.send(ending("b"))
            client.send(ending("c"))
            await until(lambda: events)
            await asyncio.sleep(0.05)
            written.set()
            await until(lambda: "end c" in events)
            assert events == ["begin b", "end b", "begin c", "end c"]
    finally:
        await server.stop(0)
