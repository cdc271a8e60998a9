"""The check of a stored object notices any difference, with few requests."""

import pytest

from millstream_server.archive import integrity
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.archive.store.errors import StoreError
from tests.fakes.manifests import FOLDER
from tests.fakes.memory_store import MemoryStore


@pytest.mark.parametrize(("content", "request_count"), [(b"abcd", 1), (b"abcdefghi", 4)])
async def test_only_the_exact_content_passes(monkeypatch, content, request_count):
    monkeypatch.setattr(integrity, "_DOWNLOAD_BYTES", 4)
    store, ref = MemoryStore(), ObjectRef.of("a.parquet", content)
    await store.put(FOLDER.key(ref.name), content)
    await integrity.check_object(store, FOLDER, ref)
    assert sum(store.counters.requests.values()) == 1 + request_count
    for wrong in (content[:-1], content + b"x", content[:-1] + b"x"):
        await store.put(FOLDER.key(ref.name), wrong)
        with pytest.raises(StoreError, match=r"instead of|checksum"):
            await integrity.check_object(store, FOLDER, ref)
