"""Writes archives with real Parquet files. Each function returns the rows that SQL must see."""

import json

from msgspec.structs import replace

from millstream_server.archive.manifests.format import ObjectRef
from tests.fakes.manifests import FOLDER, ManifestWriter
from tests.fakes.sealed_files import Batches, Disk


def line(offset: int) -> str:
    """Return a line whose fields and their types change every 100 offsets."""
    fields = ({"status": 500}, {"status": "ok", "partition": "sda"}, {"status": 1.5, "ms": 3}, {})
    return json.dumps(
        {"level": "error", "service": "shop", "msg": f"line {offset}", **fields[offset // 100 % 4]}
    )


async def write_new_topic(store) -> list[tuple]:
    """Write a single segment, so that no head has pages."""
    writer = ManifestWriter(store)
    await writer.commit(await _upload(writer, 0, 100))
    return _rows(0, 0, 100)


async def write_eventful_topic(store) -> list[tuple]:
    """Write a topic with every kind of object that a query must ignore."""
    # The deleted topic had more partitions, more commits and a higher id.
    for partition in (0, 5):
        deleted = ManifestWriter(store, replace(FOLDER, topic_id=b"z" * 16, partition=partition))
        await deleted.commit(await _upload(deleted, 0, 100))
        for _ in range(15):
            await deleted.commit()
    busy, quiet, emptied = (
        ManifestWriter(store, replace(FOLDER, partition=number)) for number in range(3)
    )
    other = ManifestWriter(store, replace(FOLDER, topic="logs.other", topic_id=b"o" * 16))
    for now_ms, writer in enumerate((busy, quiet, emptied, other), 1):
        writer.now_ms = now_ms
        await writer.commit(await _upload(writer, 0, 100))
    await emptied.commit(start_offset=100)
    for base in range(100, 1000, 100):
        await busy.commit(await _upload(busy, base, base + 100))
    await busy.commit(await _upload(busy, 600, 900))  # a merge
    await busy.commit(await _upload(busy, 150, 200), start_offset=150)  # a trim
    for writer in (busy, quiet):  # deposed leaders
        await writer.prepare(await _upload(writer, writer.head.end_offset, 1200))
    busy.epoch += 1
    await busy.commit(await _upload(busy, 1000, 1100))
    assert busy.head.pages
    return _rows(0, 150, 1100) + _rows(1, 0, 100)


async def _upload(writer, base, end):
    batches, disk, entry = Batches(), Disk(), writer.entry(base, end)
    batches.end_offset = base
    batches.add([line(offset).encode() for offset in range(base, end)])
    _, parquet, _ = disk.contents(disk.seal(batches))
    await writer.store.put(writer.folder.key(entry.parquet.name), parquet)
    return replace(entry, parquet=ObjectRef.of(entry.parquet.name, parquet))


def _rows(partition, start, end):
    return [(partition, offset, line(offset)) for offset in range(start, end)]
