"""Moves a broker to another address under the same host name, and checks that clients find it.

Run this program with its own network namespace and ``/etc/hosts``. Its last line is a JSON object
with the seconds that each client needed after the name resolved to the new address.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc

from millstream import Admin, AsyncAdmin
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import metadata_service_pb2_grpc as metadata_grpc
from millstream_server.runtime.network.channels import NodeChannels
from tests.fakes.broker import FakeCluster

NAME = "broker-1.example"
FIRST, SECOND = "127.0.7.1", "127.0.7.2"
LIMIT_MS = 60_000
# By default gRPC retries a failed name lookup after 26 s, and then after 43 s.
MISSING_S = 28.0
_HOSTS = Path("/etc/hosts")


def lead_to(address: str) -> None:
    """Make the name resolve to this address, or to nothing if the address is empty."""
    entry = f"{address} {NAME}\n" if address else ""
    _HOSTS.write_text(f"127.0.0.1 localhost\n{entry}")


async def as_node(channels: NodeChannels, server: str) -> None:
    """Retry continuously, like a node that needs to reach another node."""
    while True:
        stub = metadata_grpc.MetadataServiceStub(channels.to(1, server))
        try:
            await stub.DescribeCluster(metadata.DescribeClusterRequest(), timeout=5)
        except grpc.RpcError:
            await asyncio.sleep(0.1)
        else:
            return


async def main() -> None:
    """Move the broker, then leave its name unresolvable for a while."""
    cluster = FakeCluster()
    (broker,) = cluster.brokers
    broker.host, broker.advertised_host = FIRST, NAME
    lead_to(FIRST)
    cluster.start()
    server = f"{NAME}:{broker.port}"
    options = {"bootstrap_servers": server, "default_api_timeout_ms": LIMIT_MS}
    channels = NodeChannels()
    blocking = await asyncio.to_thread(lambda: Admin(**options))
    async with AsyncAdmin(**options) as admin:
        clients: dict[str, Callable[[], Awaitable[object]]] = {
            "blocking client": lambda: asyncio.to_thread(blocking.describe_cluster),
            "asyncio client": admin.describe_cluster,
            "node": lambda: as_node(channels, server),
        }
        found: dict[str, float] = {}

        async def seek(story: str) -> None:
            async def one(name: str) -> None:
                await clients[name]()
                found[f"{name}, {story}"] = round(time.monotonic() - led_s, 2)

            await asyncio.gather(*map(one, clients))

        led_s = time.monotonic()
        await seek("at the start")
        for story, address, missing_s in (("moved", SECOND, 1.0), ("missing", FIRST, MISSING_S)):
            await asyncio.to_thread(broker.stop)
            if story == "missing":
                lead_to("")
            broker.host = address
            seeking = asyncio.create_task(seek(story))
            await asyncio.sleep(missing_s)
            broker.start()
            lead_to(address)
            led_s = time.monotonic()
            await seeking
    await asyncio.to_thread(blocking.close)
    await channels.close()
    await asyncio.to_thread(cluster.stop)
    print(json.dumps(found))


if __name__ == "__main__":
    asyncio.run(main())
