"""A client's task does not keep its request in memory."""

import asyncio
import weakref

import pytest

from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.time_budget import TimeBudget


class Request:
    pass


@pytest.mark.parametrize("waits_in_cleanup", [False, True])
async def test_a_cancelled_task_frees_its_request(waits_in_cleanup):
    begun, request = asyncio.Event(), Request()

    async def serve(request):
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            if waits_in_cleanup:
                await asyncio.sleep(0)

    task = start_client_task(TimeBudget().new_share(), serve(request))
    request = weakref.ref(request)
    await begun.wait()
    task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), request()) == (True, None)
