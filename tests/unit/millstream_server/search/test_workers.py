"""Searches share a worker fairly."""

import asyncio

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system import worker_pool
from millstream_server.search.workers import Workers


class TimedWorker:
    """Stands for a process and its clock. Each record of a task takes a millisecond."""

    def __init__(self):
        self.topics = []
        self._now_s = 0

    def monotonic(self):
        return self._now_s

    async def run(self, task):
        task = pb.ScanTask.FromString(task)
        self.topics.append(task.request.topic)
        self._now_s += (task.request.end_offset - task.request.start_offset) / 1000
        await asyncio.sleep(0)
        return b""

    async def close(self):
        return 0


@pytest.mark.parametrize("difference", [{"query": "timeout"}, {"since_ms": 1}, {"fields": {}}])
async def test_a_short_search_waits_for_one_task_of_a_long_one(monkeypatch, difference):
    worker = TimedWorker()
    monkeypatch.setattr(worker_pool, "_Worker", lambda _: worker)
    monkeypatch.setattr(worker_pool, "time", worker)
    workers = Workers(1)
    requests = [
        pb.SearchSpanRequest(partition=partition, **search)
        for search in (
            {"topic": "long", "end_offset": 100},
            {"topic": "short", "end_offset": 2, **difference},
        )
        for partition in range(30)
    ]
    await asyncio.gather(*(workers.run(pb.ScanTask(request=request)) for request in requests))
    await workers.close()
    assert worker.topics == ["long"] + ["short"] * 30 + ["long"] * 29
