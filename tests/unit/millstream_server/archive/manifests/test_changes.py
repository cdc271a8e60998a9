"""A manifest lists each offset once, and accounts for every object that it ever listed."""

from random import Random

import pytest

from millstream_server.archive.manifests.changes import ManifestLimits
from millstream_server.archive.manifests.loader import ManifestLoader
from tests.fakes.manifests import FOLDER, ManifestWriter
from tests.fakes.memory_store import MemoryStore


def random_change(random, writer, listed):
    """Return the segments and other parts of a change, and the segments that remain after it."""
    kind = random.choice(["append"] * 5 + ["merge", "merge", "drop", "trim", "truncate"])
    if kind == "append" or not listed:
        end = writer.head.end_offset if writer.head else 7
        bases = range(end, end + 10 * random.randint(1, 6), 10)
        added = [writer.entry(base, base + 10) for base in bases]
        return added, {}, listed + added
    first = random.randrange(len(listed))
    offset = random.randrange(listed[first].base_offset, listed[first].end_offset)
    if kind == "drop":
        return [], {"start_offset": offset}, listed[first:]
    if kind == "truncate":
        return [], {"end_offset": offset}, listed[:first]
    if kind == "trim":
        rest = writer.entry(offset, listed[first].end_offset)
        return [rest], {"start_offset": offset}, [rest, *listed[first + 1 :]]
    later = listed[first + random.randint(1, 8) :]
    end = later[0].base_offset if later else listed[-1].end_offset + random.choice([0, 5])
    merged = writer.entry(listed[first].base_offset, end)
    return [merged], {}, [*listed[:first], merged, *later]


async def names_in(loader, pages):
    names = [page.page.name for page in pages]
    for page in pages:
        names += [name for segment in await loader.page(FOLDER, page) for name in segment.names]
    return names


@pytest.mark.parametrize("seed", range(12))
async def test_every_object_is_either_listed_or_superseded_once(seed):
    random, store = Random(seed), MemoryStore()
    limits = ManifestLimits(random.randint(1, 8), random.randint(1, 8))
    writer, loader = ManifestWriter(store, limits=limits), ManifestLoader(store)
    listed, written, garbage = [], [], []
    for sequence in range(60):
        segments, changes, listed = random_change(random, writer, listed)
        revision = await writer.commit(*segments, **changes, forgotten=frozenset([sequence]))
        written += [*revision.objects, *(name for segment in segments for name in segment.names)]
        head = await loader.head(FOLDER, writer.pointer)
        assert [segment async for segment in loader.segments(FOLDER, head)] == listed
        assert writer.pointer.segment_count == len(listed)
        assert writer.pointer.size_bytes == head.end_offset - head.start_offset
        assert len(head.segments) <= limits.head_segments
        assert all(page.segment_count <= limits.page_segments for page in head.pages)
        for group in head.superseded:
            garbage += [*group.names, *await names_in(loader, group.pages)]
        used = [head.name, *await names_in(loader, head.pages)]
        used += [name for segment in head.segments for name in segment.names]
        assert sorted(used + garbage) == sorted(written)


@pytest.mark.parametrize("offsets", [(101, 110), (95, 110), (10, 25), (5, 10), (100, 100)])
async def test_a_gap_or_a_partial_replacement_is_rejected(offsets):
    writer = ManifestWriter(MemoryStore())
    await writer.append(10)
    with pytest.raises(ValueError, match=r"missing|only a part|empty"):
        await writer.commit(writer.entry(*offsets))


@pytest.mark.parametrize("position", range(4))
async def test_adding_a_segment_twice_cannot_turn_its_objects_into_garbage(position):
    writer = ManifestWriter(MemoryStore(), limits=ManifestLimits(1, 2))
    segments = [writer.entry(base, base + 1) for base in range(4)]
    await writer.commit(*segments)
    with pytest.raises(ValueError, match="its own objects"):
        await writer.commit(segments[position])


async def test_a_start_beyond_the_end_moves_the_empty_manifest():
    writer = ManifestWriter(MemoryStore())
    await writer.append(10)
    pointer = (await writer.commit(start_offset=500)).pointer
    assert (pointer.start_offset, pointer.end_offset, pointer.segment_count) == (500, 500, 0)


async def test_appends_fill_pages_and_a_large_drop_keeps_the_head_small():
    store = MemoryStore()
    writer = ManifestWriter(store, limits=ManifestLimits(8, 100))
    for sequence in range(1000):
        await writer.commit(writer.entry(sequence, sequence + 1), forgotten=frozenset([sequence]))
    assert len(writer.head.pages) == 10
    writer.loader = ManifestLoader(store)
    store.requests.clear()
    await writer.commit(start_offset=850)
    assert [operation for operation, _ in store.requests].count("get") == 1
    assert writer.pointer.head_bytes < 8000
