"""The data of killed writes can be removed without disturbing those in progress."""

import asyncio
import threading

from millstream_server.archive.store import folder
from millstream_server.archive.store.opening import open_store


async def test_a_folder_removes_only_the_staged_files_of_dead_writers(tmp_path, monkeypatch):
    is_staged = threading.Event()
    may_rename = threading.Event()
    rename = folder._rename

    def rename_later(*arguments):
        is_staged.set()
        may_rename.wait()
        rename(*arguments)

    monkeypatch.setattr(folder, "_rename", rename_later)
    store = open_store(tmp_path.as_uri())
    await store.remove_unfinished(lambda _: True)
    writing = asyncio.create_task(store.put("a/b", b"running"))
    try:
        await asyncio.to_thread(is_staged.wait)
        (tmp_path / folder.STAGING_FOLDER / "killed").write_bytes(b"hunter2")
        await store.remove_unfinished(lambda _: True)
    finally:
        may_rename.set()
    await writing
    await store.close()
    assert [path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()] == [b"running"]
