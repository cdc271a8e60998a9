"""The behavior that all object stores share, including the fake on which other tests rely."""

import asyncio
import contextlib
import errno
from random import Random

import google_crc32c
import pytest

from millstream_server.archive.store.bucket_clients import SINGLE_REQUEST_BYTES_MAX
from millstream_server.archive.store.errors import (
    CorruptSourceError,
    MissingObjectError,
    StoreError,
    StoreErrorCause,
)
from millstream_server.archive.store.interface import FilePart, UploadedPart
from millstream_server.archive.store.opening import open_store
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.memory_store import MemoryStore

pytestmark = pytest.mark.slow

SIZES = [1000, SINGLE_REQUEST_BYTES_MAX + 1]


@pytest.fixture(params=["memory", "folder", "s3"])
async def store(request, tmp_path):
    if request.param == "memory":
        store = MemoryStore()
    elif request.param == "folder":
        (tmp_path / "my archive").mkdir()
        store = open_store((tmp_path / "my archive").as_uri())
    else:
        store = request.getfixturevalue("s3_bucket").open("some/prefix")
    yield store
    await store.close()


@pytest.fixture
def file(tmp_path):
    with contextlib.closing(SystemFiles().open(str(tmp_path / "source"), create=True)) as file:
        yield file


async def keys_in(store, folder="", **options):
    return sorted([listed.key async for listed in store.objects(folder, **options)])


@pytest.mark.parametrize("data", [b"", b"content"])
@pytest.mark.parametrize("key", ["a", "a/partition=0/b.head.json", "a%2Fb/é ~+/.c"])
async def test_an_object_is_read_and_listed_as_it_was_written(store, key, data):
    await store.put(key, b"an earlier attempt")
    await store.put(key, data)
    assert await store.get(key) == data
    assert await store.size(key) == len(data)
    [listed] = [listed async for listed in store.objects("")]
    assert (listed.key, listed.size) == (key, len(data))
    assert 1e12 < listed.modified_ms < 1e13


@pytest.mark.parametrize("key", ["a/other", "other/b", "a/b/c", "a"])
async def test_a_missing_object_has_its_own_error(store, key):
    await store.put("a/b", b"x")
    for read in (store.get, store.size, lambda key: store.get_range(key, 0, 1)):
        with pytest.raises(MissingObjectError, match=f"/{key}: the object does not exist"):
            await read(key)
    assert not any(store.counters.failures.values())


async def test_concurrent_ranges_return_their_own_bytes(store):
    data = Random(1).randbytes(1000)
    await store.put("a", data)
    ranges = await asyncio.gather(*(store.get_range("a", n, 25) for n in range(0, 1000, 25)))
    assert b"".join(ranges) == data
    assert await store.get_range("a", 5, 0) == b""


@pytest.mark.parametrize("position", [2, 3, 10])
async def test_a_range_beyond_the_end_is_an_error(store, position):
    await store.put("a", b"abc")
    with pytest.raises(StoreError) as caught:
        await store.get_range("a", position, 2)
    assert caught.value.cause is StoreErrorCause.CORRUPT


@pytest.mark.parametrize("size", SIZES)
async def test_an_upload_joins_its_parts_and_returns_their_checksums(store, file, size):
    data = Random(1).randbytes(size)
    file.write(0, [data, b"beyond the part"])
    stored = await store.upload("a", [b"", FilePart(file, size, google_crc32c.value(data)), b"end"])
    assert stored == [
        UploadedPart(len(part), google_crc32c.value(part)) for part in (b"", data, b"end")
    ]
    assert await store.get("a") == data + b"end"


@pytest.mark.parametrize("size", SIZES)
async def test_a_faulty_local_file_creates_no_object_and_is_not_the_stores_fault(store, file, size):
    file.truncate(size)
    for part in (FilePart(file, size, crc32c=1), FilePart(file, size + 1)):
        with pytest.raises(CorruptSourceError):
            await store.upload("a", [part])
    file.close()
    with pytest.raises(OSError, match=f"Errno {errno.EBADF}"):
        await store.upload("a", [FilePart(file, size)])
    assert await keys_in(store) == []
    assert not any(store.counters.failures.values())


async def test_a_listing_covers_exactly_one_folder(store):
    for key in ("t/1/a", "t/1/b", "t/1/c/d", "t/10/a", "t/x"):
        await store.put(key, b"x")
    assert await keys_in(store, "t/1") == ["t/1/a", "t/1/b", "t/1/c/d"]
    assert await keys_in(store, "t/1/", start_after="t/1/a") == ["t/1/b", "t/1/c/d"]
    assert await store.folders("t") == ["1", "10"]
    assert await store.folders("") == ["t"]
    assert await keys_in(store, "none") == await store.folders("none") == []


async def test_a_deletion_of_several_batches_ignores_missing_objects(store):
    for key in ("t/a/0", "t/a/299", "t/b/0"):
        await store.put(key, b"x")
    assert await store.delete([f"t/a/{n}" for n in range(300)]) == {}
    assert await store.delete([]) == {}
    assert await keys_in(store) == ["t/b/0"]
    assert await store.folders("t") == ["b"]


@pytest.mark.parametrize("key", ["", "../source", "a//b", "a/", "a/\0"])
async def test_an_invalid_key_causes_no_request(store, key):
    for call in (store.get, lambda key: store.put(key, b"x")):
        with pytest.raises(StoreError, match="not a valid key"):
            await call(key)
    assert list(await store.delete([key])) == [key]
    assert not any(store.counters.requests.values())


async def test_requests_and_bytes_are_counted(store):
    await store.upload("a", [b"12345"])
    await store.get("a")
    await store.get_range("a", 1, 2)
    await keys_in(store)
    await store.delete(["a", "b"])
    assert store.counters.requests == {"put": 1, "head": 1, "get": 2, "list": 1, "delete": 1}
    assert (store.counters.uploaded_bytes, store.counters.downloaded_bytes) == (5, 7)
