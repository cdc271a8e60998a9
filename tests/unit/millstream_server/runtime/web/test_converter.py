"""What waits to be converted is bounded."""

import asyncio

from millstream_server.runtime.web.converter import Converter


async def test_large_requests_are_throttled_while_others_wait():
    converter, large = Converter(waiting_bytes_max=10_000), b"a" * 10_000
    first, second, small = await asyncio.gather(
        *(converter.request(bytes.upper, data) for data in (large, large, b"a")),
        return_exceptions=True,
    )
    assert (first, second.reason, small) == (large.upper(), "THROTTLED", b"A")
    assert await converter.request(bytes.upper, large) == first
    converter.close()
