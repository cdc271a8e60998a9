"""One machine vanishes, while on another a server stops reading. Only the first loses its
connections, whether they are idle, sending, or blocked by a full TCP window.

Usage: python -m tests.cluster.machines.dead_hosts FOLDER
"""

import asyncio
import sys
from pathlib import Path
from typing import Any

import grpc
import uvloop

from millstream._client.config import ClientConfig
from millstream._client.connection import channel_options
from millstream.transport import Channel
from millstream.transport.frames import INITIAL_WINDOW_SIZE, settings_frame, window_update
from millstream_raft.network.transport import CHANNEL_OPTIONS
from millstream_server.runtime.network.channels import OPTIONS
from tests.cluster.machines.network import Machines
from tests.cluster.manual import Example

VANISHING, BUSY = "10.0.0.2", "10.0.0.3"
GREETING = settings_frame({INITIAL_WINDOW_SIZE: 1 << 30}) + window_update(0, 1 << 30)
SERVER = f"""
import socket
listener, connections = socket.create_server(("", 9092)), []
print("listening")
while True:
    connections.append(listener.accept()[0])
    connections[-1].sendall({GREETING!r})
"""


async def open_calls(host: str) -> list[Any]:
    """Open a call with the options of a client, a node and a voter, whose pings never time out."""
    calls = []
    for options in (channel_options(ClientConfig()), OPTIONS, CHANNEL_OPTIONS):
        channel = Channel(f"{host}:9092", [*options, ("grpc.keepalive_timeout_ms", 3_600_000)])
        await channel.channel_ready()
        calls.append(channel.stream_stream("/test/Stream")())
    return calls


async def check(machines: Machines) -> None:
    busy_idle, busy_blocked = [await open_calls(BUSY) for _ in range(2)]
    idle, blocked, sending = [await open_calls(VANISHING) for _ in range(3)]
    writes = [call.write(bytes(8 << 20)) for call in busy_blocked + blocked]
    uploads = asyncio.gather(*writes, return_exceptions=True)
    await asyncio.sleep(1)
    machines.vanish(VANISHING)
    await asyncio.gather(*(call.write(b"lost") for call in sending), return_exceptions=True)
    async with asyncio.timeout(120):
        for call in idle + blocked + sending:
            assert await call.code() is grpc.StatusCode.UNAVAILABLE
    assert not any(call.done() for call in busy_idle + busy_blocked)
    uploads.cancel()


def main(folder: Path) -> None:
    machines = Machines(folder, {})
    for host in (VANISHING, BUSY):
        (machines.folder(host) / "server.py").write_text(SERVER)
        machines[host].start(Example("", "", "sh", "python server.py", "listening\n"))
    uvloop.run(check(machines))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
