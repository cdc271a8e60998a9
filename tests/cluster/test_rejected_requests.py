"""A node frees a rejected request at once, without the help of the cycle collector."""

import asyncio
import gc
import tracemalloc
from contextlib import AsyncExitStack

from prometheus_client import CollectorRegistry

from millstream.testing import Cluster
from millstream_server.runtime.monitoring.admin_server import AdminServer
from tests.cluster.rejected_requests import REQUEST_BYTES, SETTINGS, prepare_kinds
from tests.fakes.traced_memory import start_tracing, stop_tracing


async def falls_below(bytes_max: int) -> bool:
    """The node may still be handling the disconnect of the last client."""
    for _ in range(2_000):
        if tracemalloc.get_traced_memory()[0] < bytes_max:
            return True
        await asyncio.sleep(0.01)
    return False


async def test_no_port_keeps_a_rejected_request_in_memory() -> None:
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(config=SETTINGS))
        admin = AdminServer(CollectorRegistry(), lambda: True)
        stack.push_async_callback(admin.stop)
        addresses = cluster.bootstrap_servers, cluster.kafka_bootstrap
        ports = [int(address.rpartition(":")[2]) for address in addresses]
        kinds = await asyncio.to_thread(prepare_kinds, *ports, await admin.start("127.0.0.1", 0))
        gc.disable()
        stack.callback(gc.enable)
        start_tracing()
        stack.callback(stop_tracing)
        for name, kind in kinds.items():
            assert await kind.send() == kind.expected, name  # loads the code of this kind
            tracemalloc.clear_traces()
            await kind.send()
            assert await falls_below(REQUEST_BYTES // 4), name
