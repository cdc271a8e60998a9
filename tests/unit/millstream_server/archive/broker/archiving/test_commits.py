"""A partition waits for the commit of its pointer, so no commit may be forgotten."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.state import commits
from millstream_server.runtime.system.background_tasks import BackgroundTasks


async def test_a_commit_is_retried_after_an_internal_error(monkeypatch):
    send = AsyncMock(side_effect=[RuntimeError("a bug"), [None]])
    monkeypatch.setattr(commits, "commit_pointers", send)
    committer = commits.PointerCommitter(SimpleNamespace(cluster=None, node_id=1), retry_ms=1)
    tasks = BackgroundTasks()
    tasks.start("commits", committer.run)
    commit = SimpleNamespace(topic_id=b"topic", partition=0)
    await committer.commit(commit)
    await tasks.stop()
    assert [call.args[-1] for call in send.await_args_list] == [[commit], [commit]]


async def test_a_failed_commit_is_rejected_if_a_newer_commit_is_waiting(monkeypatch):
    committer = commits.PointerCommitter(SimpleNamespace(cluster=None, node_id=1), retry_ms=1)
    newer = []

    async def send(*_):
        if newer:
            return [None]
        newer.append(asyncio.create_task(committer.commit(commit)))
        await asyncio.sleep(0)
        raise RuntimeError("a bug")

    monkeypatch.setattr(commits, "commit_pointers", send)
    tasks = BackgroundTasks()
    tasks.start("commits", committer.run)
    commit = SimpleNamespace(topic_id=b"topic", partition=0)
    with pytest.raises(ServiceError, match="the leader epoch is over"):
        await committer.commit(commit)
    await newer[0]
    await tasks.stop()
