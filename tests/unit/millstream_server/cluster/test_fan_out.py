"""Callers share one collection."""

import asyncio

from millstream_server.cluster import fan_out


async def test_concurrent_callers_share_a_collection_even_if_the_first_is_cancelled(monkeypatch):
    started, release, runs = asyncio.Event(), asyncio.Event(), []

    async def collect():
        runs.append(None)
        started.set()
        await release.wait()
        return len(runs)

    monkeypatch.setattr(fan_out, "_SHARED_S", 3600)
    shared = fan_out.SharedResult(collect)
    first, second = (asyncio.create_task(shared.get()) for _ in range(2))
    await started.wait()
    first.cancel()
    release.set()
    assert (await second, await shared.get()) == (1, 1)
    monkeypatch.setattr(fan_out, "_SHARED_S", 0)
    assert await shared.get() == 2
