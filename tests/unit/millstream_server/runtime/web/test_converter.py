"""What waits to be converted is bounded."""

import asyncio
import threading

from millstream_server.runtime.web.converter import ThreadedConverter


async def test_large_requests_are_throttled_while_others_wait():
    converter, large = ThreadedConverter(waiting_bytes_max=10_000), b"a" * 10_000
    first, second, small = await asyncio.gather(
        *(converter.request(bytes.upper, data) for data in (large, large, b"a")),
        return_exceptions=True,
    )
    assert (first, second.reason, small) == (large.upper(), "THROTTLED", b"A")
    assert await converter.request(bytes.upper, large) == first
    converter.close()


async def test_a_large_request_neither_delays_nor_throttles_smaller_ones():
    large, may_finish = bytes(12_000_000), threading.Event()
    converter = ThreadedConverter(waiting_bytes_max=len(large))
    slow = asyncio.create_task(converter.request(lambda _: may_finish.wait(60), large))
    await asyncio.sleep(0)
    for size in (10_000, 1_000_000):
        assert await converter.request(len, bytes(size)) == size
    may_finish.set()
    assert await slow
    converter.close()
