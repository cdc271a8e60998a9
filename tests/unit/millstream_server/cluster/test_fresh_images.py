"""Callers share read barriers, but never a barrier that began before their call."""

import asyncio

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from tests.waiting import until


class SlowPlane:
    def __init__(self):
        self.barriers = []

    def in_touch(self):
        return True

    async def read_barrier(self, *, timeout_ms):
        self.barriers.append(asyncio.get_running_loop().create_future())
        await self.barriers[-1]


async def test_callers_during_a_read_barrier_share_the_next_one():
    plane = SlowPlane()
    images = FreshImages(plane)
    first, leaving, *others = (asyncio.create_task(images.catch_up()) for _ in range(10))
    await until(lambda: len(plane.barriers) == 1)
    plane.barriers[0].set_exception(ServiceError(Reason.TIMED_OUT, "no controller"))
    assert await first is False
    await until(lambda: len(plane.barriers) == 2)
    leaving.cancel()
    await until(lambda: len(plane.barriers) == 3)
    plane.barriers[2].set_result(None)
    assert await asyncio.gather(*others) == [True] * 8
    assert len(plane.barriers) == 3
