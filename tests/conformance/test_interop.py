"""gRPC's own interoperability tests, between its Go implementation and our transport.

The tests that use the Go programs run if both are on PATH. To install them::

    go install google.golang.org/grpc/interop/client@latest
    go install google.golang.org/grpc/interop/server@latest

These cases do not apply:

- client_compressed_…, server_compressed_…: the Go programs do not implement them. Our client
  neither sends nor accepts compressed messages, because records are already compressed.
  ``test_grpc`` tests that our server reads compressed requests.
- compute_engine_…, service_account_…, jwt_…, oauth2_…, per_rpc_creds, google_default_credentials:
  they need Google accounts.
- pick_first_unary, orca_…: they test load balancing over several servers, and its load reports.
- concurrent_large_unary and cacheable_unary: the Go programs do not implement them.
"""

import asyncio
import os
import shutil
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from millstream.transport import Channel
from millstream_server.runtime.transport.server import Server
from tests.conformance.interop import CASES, service
from tests.fakes.certificate_authority import Authority
from tests.programs import skip_or_fail

pytestmark = pytest.mark.full

# Many calls on one connection, and many calls that each open a connection.
SOAKS = ("rpc_soak", "channel_soak")
_ADDRESS = b"interop server listening on "


def go_program(name: str) -> str:
    """Find a Go interop program. Check its contents, because ``client`` is a common name."""
    program = shutil.which(name)
    if program is None or b"google.golang.org/grpc/interop" not in Path(program).read_bytes():
        skip_or_fail(f"gRPC's interoperability {name} for Go is not installed")
    return program


@pytest.fixture(params=["plain", "tls"])
def authority(request: pytest.FixtureRequest, tmp_path: Path) -> Authority | None:
    return Authority(tmp_path) if request.param == "tls" else None


@asynccontextmanager
async def own_server(authority: Authority | None) -> AsyncIterator[int]:
    """The port of the test service on our transport."""
    server = Server()
    server.add_generic_rpc_handlers((service(),))
    if authority is None:
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(*authority.issue("server", "localhost"))
        tls.set_alpn_protocols(["h2"])
        port = server.add_tls_port("127.0.0.1:0", lambda: tls)
    await server.start()
    try:
        yield port
    finally:
        await server.stop(None)


@asynccontextmanager
async def go_server(authority: Authority | None) -> AsyncIterator[int]:
    """The port of the test service's Go implementation."""
    options = ["-port=0"]
    if authority is not None:
        certificate, key = authority.issue("server", "localhost")
        options += ["-use_tls", f"-tls_cert_file={certificate}", f"-tls_key_file={key}"]
    process = await asyncio.create_subprocess_exec(
        go_program("server"),
        *options,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, "GRPC_GO_LOG_SEVERITY_LEVEL": "info"},
    )
    assert process.stderr is not None
    try:
        line = b""
        while _ADDRESS not in line:
            line = await process.stderr.readline()
            assert line, "the server did not start"
        yield int(line.rpartition(b":")[2])
    finally:
        process.kill()
        await process.communicate()


@pytest.mark.parametrize("serve", [own_server, go_server])
async def test_our_client(serve: object, authority: Authority | None) -> None:
    assert callable(serve)
    tls = None
    if authority is not None:
        tls = ssl.create_default_context(cafile=authority.ca)
        tls.set_alpn_protocols(["h2"])
    async with (
        serve(authority) as port,
        Channel(f"127.0.0.1:{port}", tls=tls, server_name="localhost") as channel,
    ):
        for case in CASES.values():
            async with asyncio.timeout(20):
                await case(channel)


async def test_our_server(authority: Authority | None) -> None:
    program = go_program("client")
    options = ["-server_host=127.0.0.1"]
    if authority is not None:
        options += ["-use_tls", "-use_test_ca", f"-ca_file={authority.ca}"]
        options += ["-server_host_override=localhost"]
    async with own_server(authority) as port:
        for name in (*CASES, *SOAKS):
            process = await asyncio.create_subprocess_exec(
                program,
                f"-server_port={port}",
                f"-test_case={name}",
                *options,
                stderr=asyncio.subprocess.PIPE,
            )
            _, errors = await process.communicate()
            assert process.returncode == 0, f"{name}: {errors.decode()}"
