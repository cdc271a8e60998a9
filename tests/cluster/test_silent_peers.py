"""Connections to a hung process or a vanished host are closed long before TCP would give up."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import grpc
import pytest

from millstream._client.config import ClientConfig
from millstream._client.connection import channel_options
from millstream.transport import Channel
from millstream_raft.network.transport import CHANNEL_OPTIONS
from millstream_server.runtime.network.channels import OPTIONS
from tests.cluster.machines.network import run_story

pytestmark = pytest.mark.full

_SERVER = """
import time
from concurrent.futures import ThreadPoolExecutor
import grpc

def stream(request, context):
    yield b"there"
    time.sleep(600)

server = grpc.server(ThreadPoolExecutor(8), options=(
    ("grpc.http2.max_ping_strikes", 0), ("grpc.http2.min_ping_interval_without_data_ms", 100)
))
server.add_registered_method_handlers(
    "test", {"Stream": grpc.unary_stream_rpc_method_handler(stream)}
)
print(server.add_insecure_port("127.0.0.1:0"), flush=True)
server.start()
server.wait_for_termination()
"""
_GIVEN_UP_S = 45.0


@pytest.fixture
def server() -> Iterator[tuple[int, int]]:
    """The process id and port of a server that responds once and then keeps its streams open."""
    process = subprocess.Popen([sys.executable, "-c", _SERVER], stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    yield process.pid, int(process.stdout.readline())
    process.kill()
    process.communicate()


async def test_a_client_gives_up_a_process_that_is_stopped(server: tuple[int, int]) -> None:
    pid, port = server
    options = channel_options(ClientConfig(keepalive_time_ms=5_000, keepalive_timeout_ms=1_000))
    async with Channel(f"127.0.0.1:{port}", options) as channel:
        stream = channel.unary_stream("/test/Stream")(b"", timeout=_GIVEN_UP_S)
        assert await stream.read() == b"there"
        os.kill(pid, signal.SIGSTOP)
        with pytest.raises(grpc.RpcError) as caught:
            await stream.read()
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize(
    ("options", "timeout_ms"),
    [
        pytest.param(OPTIONS, 30_000, id="node"),
        pytest.param(CHANNEL_OPTIONS, 30_000, id="voter"),
        pytest.param(channel_options(ClientConfig()), 30_000, id="client"),
    ],
)
async def test_a_quiet_connection_is_pinged_on_and_on(
    server: tuple[int, int], options: Sequence[tuple[str, object]], timeout_ms: int
) -> None:
    assert dict(options)["grpc.keepalive_timeout_ms"] == timeout_ms
    sooner = dict.fromkeys(("grpc.keepalive_time_ms", "grpc.keepalive_timeout_ms"), 500)
    pid, port = server
    async with Channel(f"127.0.0.1:{port}", tuple({**dict(options), **sooner}.items())) as channel:
        stream = channel.unary_stream("/test/Stream")(b"", timeout=_GIVEN_UP_S)
        assert await stream.read() == b"there"
        await asyncio.sleep(6 * 0.5)
        assert not stream.done()
        os.kill(pid, signal.SIGSTOP)
        with pytest.raises(grpc.RpcError) as caught:
            await stream.read()
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


def test_a_vanished_host_loses_its_connections_and_a_busy_host_keeps_them(tmp_path: Path) -> None:
    run_story("dead_hosts", str(tmp_path))
