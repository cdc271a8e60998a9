"""The durability of a folder's objects, and shares that are unmounted, full or hung."""

import asyncio
import errno
import os
import threading

import pytest

from millstream_server.archive.store import folder
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.opening import open_store
from tests.waiting import LIMIT_S, until


@pytest.fixture
def root(tmp_path):
    (tmp_path / "share").mkdir()
    return tmp_path / "share"


@pytest.fixture
async def store(root):
    store = open_store(root.as_uri())
    await store.put("marker", b"")
    store.marker_key = "marker"
    yield store
    await store.close()


async def causes_of_all_requests(store):
    calls = (store.put("a/b", b"x"), store.get("a"), store.folders(""), anext(store.objects("a")))
    errors = await asyncio.gather(*calls, return_exceptions=True)
    return {error.cause for error in (*errors, (await store.delete(["a"]))["a"])}


async def test_a_file_is_synced_before_it_is_visible_and_its_folders_afterwards(
    store, root, monkeypatch
):
    path, synced = root / "a/b/c", []
    monkeypatch.setattr(
        folder, "sync_all", lambda file: synced.append((os.fstat(file).st_ino, path.exists()))
    )
    await store.put("a/b/c", b"x")
    folders = [(parent.stat().st_ino, True) for parent in path.parents[:3]]
    assert synced == [(path.stat().st_ino, False), *folders]


async def test_an_unmounted_share_fails_every_request_and_is_not_recreated(store, root):
    mounted = root.rename(root.with_name("elsewhere"))
    assert await causes_of_all_requests(store) == {StoreErrorCause.MISSING_FOLDER}
    root.mkdir()
    assert await causes_of_all_requests(store) == {StoreErrorCause.WRONG_ARCHIVE}
    root.rmdir()
    mounted.rename(root)
    await store.put("a", b"x")


@pytest.mark.parametrize(
    ("number", "cause"),
    [
        (errno.EROFS, StoreErrorCause.READ_ONLY),
        (errno.ENOSPC, StoreErrorCause.FULL),
        (errno.EIO, StoreErrorCause.FAILED),
    ],
)
async def test_a_failed_write_names_its_cause_and_leaves_no_file(
    store, root, monkeypatch, number, cause
):
    def fail(_descriptor):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(folder, "sync_all", fail)
    with pytest.raises(StoreError, match=os.strerror(number)) as caught:
        await store.put("a", b"x")
    assert caught.value.cause is cause
    assert [path.name for path in root.rglob("*") if path.is_file()] == ["marker"]


async def test_a_hung_share_blocks_neither_callers_nor_the_shutdown(root, monkeypatch):
    resumed, threads = threading.Event(), []

    def hang(*_):
        threads.append(threading.current_thread())
        resumed.wait(LIMIT_S)

    monkeypatch.setattr(folder, "_write", hang)
    store = open_store(root.as_uri(), timeout_ms=20)
    errors = await asyncio.gather(*(store.put("a", b"") for _ in range(50)), return_exceptions=True)
    assert {error.cause for error in errors} == {StoreErrorCause.TIMEOUT}
    await store.close()
    await until(lambda: len(threads) == 8)
    assert all(thread.is_alive() and thread.daemon for thread in threads)
    resumed.set()
    await until(lambda: not any(thread.is_alive() for thread in threads))
    assert len(threads) == 8


async def test_a_write_removes_only_old_files_of_interrupted_uploads(store, root):
    staging = root / folder.STAGING_FOLDER
    for name in ("old", "recent"):
        (staging / name).touch()
    os.utime(staging / "old", (0, 0))
    assert [listed.key async for listed in store.objects("")] == ["marker"]
    await store.put("a", b"x")
    assert os.listdir(staging) == ["recent"]


async def test_a_deletion_continues_after_a_key_that_fails(store, root):
    for key in ("folder/a", "z"):
        await store.put(key, b"x")
    assert list(await store.delete(["folder", "z"])) == ["folder"]
    assert not (root / "z").exists()


@pytest.mark.parametrize("name", ["lost+found", ".snapshot", "System Volume Information"])
async def test_listings_skip_the_file_systems_own_folders(store, root, name):
    (root / name).mkdir()
    (root / name / "recovered").touch()
    await store.put("cluster/partition=0/a", b"x")
    (root / name).chmod(0)
    try:
        assert await store.folders("") == ["cluster"]
        keys = {listed.key async for listed in store.objects("")}
        assert keys == {"marker", "cluster/partition=0/a"}
    finally:
        (root / name).chmod(0o700)


async def test_a_folder_without_the_marker_returns_what_it_has_and_reports_no_loss(store, root):
    await store.put("a/b", b"x")
    (root / "a/empty").mkdir()
    (root / "marker").unlink()
    assert await store.get("a/b") == b"x"
    assert [listed.key async for listed in store.objects("a")] == ["a/b"]
    for call in (store.get("a/missing"), store.put("a/b", b"y")):
        with pytest.raises(StoreError) as caught:
            await call
        assert caught.value.cause is StoreErrorCause.WRONG_ARCHIVE
