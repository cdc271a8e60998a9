"""A preview of retention agrees with the deletion, without downloading the whole manifest."""

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.archive.broker.monitoring.expired_records import find_expired_end
from millstream_server.archive.broker.rules.expiry import SegmentExpiry
from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.storage.model.config import LogConfig
from tests.fakes.manifests import FOLDER, ManifestWriter
from tests.fakes.memory_store import MemoryStore


@pytest.mark.parametrize("setting", ["retention_ms", "retention_bytes"])
async def test_a_preview_matches_retention_and_reads_at_most_one_page(setting):
    store = MemoryStore()
    head = (await ManifestWriter(store).append(20)).head
    assert len(head.pages) > 3
    for limit in range(0, 220, 5):
        limits = LogConfig(**{setting: limit}), 200, Timeline(200)
        deleted = SegmentExpiry(*limits)
        async for segment in ManifestLoader(store).segments(FOLDER, head):
            deleted.add(segment)
        store.requests.clear()
        end_offset = await find_expired_end(
            ManifestLoader(store), FOLDER, head, SegmentExpiry(*limits)
        )
        assert end_offset == deleted.start_offset
        assert len(store.requests) <= 1
