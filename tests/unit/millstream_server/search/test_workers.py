"""Searches share a worker fairly."""

import asyncio

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system import worker_pool
from millstream_server.search import task_bundles
from millstream_server.search.workers import Workers
from tests.waiting import until


class TimedWorker:
    """Stands for a process and its clock. Each record of a task takes a millisecond."""

    def __init__(self):
        self.topics = []
        self.released = asyncio.Event()
        self._now_s = 0

    def monotonic(self):
        return self._now_s

    async def run(self, task):
        task = pb.ScanTask.FromString(task)
        request = task.request
        self.topics.append(request.topic)
        self._now_s += (request.end_offset - request.start_offset) / 1000
        await self.released.wait()
        return b""

    async def close(self):
        return 0


async def test_a_short_search_waits_for_one_task_of_a_long_one(monkeypatch):
    worker = TimedWorker()
    monkeypatch.setattr(worker_pool, "_Worker", lambda _: worker)
    monkeypatch.setattr(worker_pool, "time", worker)
    monkeypatch.setattr(task_bundles, "_TASKS_PER_BUNDLE", 1)
    workers = Workers(1)
    long = pb.SearchSpanRequest(search_id=1, topic="long", end_offset=100)
    short = pb.SearchSpanRequest(search_id=2, topic="short", end_offset=2)
    tasks = [pb.ScanTask(request=request) for request in [long] * 30 + [short] * 30]
    results = asyncio.gather(*map(workers.run, tasks))
    await until(lambda: workers._searches._unfinished == len(tasks))
    worker.released.set()
    await results
    await workers.close()
    assert worker.topics == ["long"] + ["short"] * 30 + ["long"] * 29
