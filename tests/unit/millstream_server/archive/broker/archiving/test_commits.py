"""A partition waits for the commit of its pointer, so no commit may be forgotten."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from millstream_server.archive.broker.state import commits
from millstream_server.runtime.system.background_tasks import BackgroundTasks


async def test_a_commit_is_repeated_after_an_internal_error(monkeypatch):
    send = AsyncMock(side_effect=[RuntimeError("a bug"), [None]])
    monkeypatch.setattr(commits, "commit_pointers", send)
    committer = commits.PointerCommitter(SimpleNamespace(cluster=None, node_id=1), retry_ms=1)
    tasks = BackgroundTasks()
    tasks.start("commits", committer.run)
    commit = SimpleNamespace(topic_id=b"topic", partition=0)
    await committer.commit(commit)
    await tasks.stop()
    assert [call.args[-1] for call in send.await_args_list] == [[commit], [commit]]
