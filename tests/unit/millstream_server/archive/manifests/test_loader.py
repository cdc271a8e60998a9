"""The loader downloads only the pages that a lookup needs, and never hides a failure."""

import asyncio

import pytest

from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from tests.fakes.manifests import FOLDER, ManifestWriter
from tests.fakes.memory_store import MemoryStore


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
async def head(store):
    revision = await ManifestWriter(store).append(10)
    store.requests.clear()
    return revision.head


async def test_every_offset_is_found_with_one_download_per_page(store, head):
    loader = ManifestLoader(store)
    found = await asyncio.gather(*(loader.segment_at(FOLDER, head, at) for at in range(-1, 101)))
    bases = [offset // 10 * 10 for offset in range(100)]
    assert [segment and segment.base_offset for segment in found] == [None, *bases, None]
    assert len(store.requests) == len(head.pages)


async def test_a_lookup_by_time_skips_pages(store, head):
    found = ManifestLoader(store).segments(
        FOLDER, head, 0, 60, where=lambda span: span.max_timestamp_ms >= 45
    )
    assert [segment.base_offset async for segment in found] == [40, 50]
    assert len(store.requests) == 1


async def test_the_least_recently_used_page_is_evicted(store, head):
    loader = ManifestLoader(store, bytes_max=2 * head.pages[2].page.size_bytes)
    for number in (0, 1, 0, 2, 0, 1):
        await loader.page(FOLDER, head.pages[number])
    keys = [FOLDER.key(head.pages[number].page.name) for number in (0, 1, 2, 1)]
    assert [key for _, key in store.requests] == keys


async def test_cancelling_a_waiter_does_not_disturb_another(store, head):
    loader, hold = ManifestLoader(store), store.hold("get")
    first, second = (asyncio.create_task(loader.segment_at(FOLDER, head, 0)) for _ in range(2))
    await hold.reached.wait()
    first.cancel()
    await asyncio.wait([first])
    hold.release()
    assert (await second).base_offset == 0


async def test_a_changed_page_is_an_error_until_it_is_restored(store, head):
    loader, key = ManifestLoader(store), FOLDER.key(head.pages[0].page.name)
    data = await store.get(key)
    await store.put(key, data.replace(b'"oldest_ms":0', b'"oldest_ms":1'))
    with pytest.raises(StoreError, match=key) as raised:
        await loader.segment_at(FOLDER, head, 0)
    assert raised.value.cause is StoreErrorCause.CORRUPT
    await store.put(key, data)
    assert (await loader.segment_at(FOLDER, head, 0)).oldest_ms == 0
