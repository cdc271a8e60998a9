"""The HTTP/2 conformance suite h2spec reports only the failures that are listed here.

Install it with ``go install github.com/summerwind/h2spec/cmd/h2spec@latest``.
"""

import asyncio
import re

import pytest

from tests.conformance.grpc_peers import peers
from tests.programs import installed

pytestmark = pytest.mark.full

# These cases send a request that is not a gRPC call, and expect the server to keep reading it. Our
# server rejects it immediately with HTTP status 405, and has discarded the stream when the rest
# arrives.
EXPECTED = {
    "Sends a WINDOW_UPDATE frame on half-closed (remote) stream",
    "Sends a PRIORITY frame on half-closed (remote) stream",
    "closed: Sends a DATA frame after sending RST_STREAM frame",
    "Sends HEADERS frames that causes their advertised concurrent stream limit to be exceeded",
    "Sends multiple WINDOW_UPDATE frames increasing the flow control window to above 2^31-1 on a "
    "stream",
    'Sends a HEADERS frame with the "content-length" header field which does not equal the DATA '
    "frame payload length",
    'Sends a HEADERS frame with the "content-length" header field which does not equal the sum of '
    "the multiple DATA frames payload length",
}


async def test_the_server_speaks_http2() -> None:
    program = installed("h2spec")
    async with peers("own", "own", {}) as running:
        port = running.address.rpartition(":")[2]
        process = await asyncio.create_subprocess_exec(
            program, "-p", port, "-o", "1", stdout=asyncio.subprocess.PIPE
        )
        output, _ = await process.communicate()
    failures = output.decode().partition("Failures:")[2]
    found = set(re.findall(r"× \d+: (?:half closed \(remote\): )?(.+)", failures))
    assert found == EXPECTED
    assert "145 tests, 134 passed" in output.decode()
