"""An archive with another history stops its partition, until an operator resumes it."""

import json
import shutil

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.writing.set_aside import SET_ASIDE
from millstream_server.archive.manifests.names import PartitionFolder
from tests.fakes.archiving_brokers import TOPIC, ArchivingBrokers
from tests.waiting import until

pytestmark = pytest.mark.slow


def lists(brokers) -> list[str]:
    return [key for key in brokers.keys(brokers.folder.published_path) if key.endswith(SET_ASIDE)]


def rows_set_aside(brokers) -> list[str]:
    pages = [json.loads(brokers.bucket.objects[key]) for key in lists(brokers)]
    return sorted(row for page in pages for row in brokers.rows(page["segments"]))


async def resume(brokers) -> str:
    return await brokers.feature.archiver.resume(brokers.key)


async def test_an_unclean_election_stops_archiving_and_loses_no_archived_record(brokers):
    await brokers.archive()
    await brokers.add_follower(2)
    await brokers.nodes[2].stop()
    brokers.metadata.change_partition(TOPIC, 0, isr=(1,))
    await brokers.archive(text="lost")
    await brokers.nodes[1].stop()
    lost, brokers.lines = brokers.lines[10:], brokers.lines[:10]
    before = brokers.keys(brokers.folder.path), brokers.head()
    await brokers.start(2)
    await brokers.elect(2)
    await until(lambda: "beyond the log end offset 10" in brokers.status.conflict)
    await brokers.write(20)
    await brokers.elect(2)
    await until(lambda: "leader epoch 1 in the archive" in brokers.status.conflict)
    await brokers.inspections()
    assert (brokers.keys(brokers.folder.path), brokers.head()) == before

    assert "continues at offset 10" in await resume(brokers)
    await brokers.until_published()
    await until(lambda: len(brokers.garbage()) <= 4)
    await brokers.inspections(30)
    assert (rows_set_aside(brokers), await resume(brokers)) == (lost, "")
    brokers.bucket.delete(*lists(brokers))
    await brokers.elect(2)
    await brokers.until_collected()


async def test_a_leader_with_an_empty_disk_sets_the_whole_archive_aside(brokers):
    await brokers.archive(3)
    lost, brokers.lines = brokers.lines, []
    await brokers.start(2)
    await brokers.elect(2)
    await until(lambda: brokers.status.conflict)
    await resume(brokers)
    await brokers.archive(text="new")
    assert rows_set_aside(brokers) == lost


async def test_a_restored_copy_takes_its_records_from_the_merged_segment(brokers, tmp_path):
    await brokers.archive(2)
    await brokers.stop()
    copy = ArchivingBrokers(shutil.copytree(brokers.path, tmp_path / "copy"), brokers.bucket)
    copy.metadata.image, copy.lines = brokers.metadata.image, brokers.lines[:]
    try:
        await copy.start()
        await copy.elect(1)
        await copy.evict()
        await brokers.start()
        await brokers.elect(1)
        await brokers.archive(2)
        await until(lambda: len(brokers.segments()) == 1)
        await brokers.until_collected()
        await brokers.stop()

        # The copy uses the same leader epoch for other records.
        await copy.write(30, "copy")
        await until(lambda: "restored" in copy.status.conflict)
        assert brokers.rows() == brokers.lines
        await resume(copy)
        await copy.until_published()
        assert rows_set_aside(copy) == brokers.lines
    finally:
        await copy.stop()


async def test_a_lost_archive_is_replaced_and_stays_untouched_if_it_returns(brokers):
    await brokers.archive()
    await brokers.evict()
    await brokers.configure(local_retention_ms=-2)
    await brokers.archive(2)
    await brokers.until_collected()
    with pytest.raises(ServiceError, match="not lost"):
        await brokers.feature.binding.replace_lost()
    old = dict(brokers.bucket.objects)
    for key in old:
        brokers.bucket.delete(key)
    await brokers.feature.binding.replace_lost()
    for key, data in old.items():
        await brokers.store.put(key, data)
    brokers.folder = PartitionFolder.of(brokers.metadata.image, *brokers.key)
    assert "now starts at offset 10" in await resume(brokers)
    await brokers.until_published(10)
    await brokers.evict()
    await brokers.trim(30)
    await brokers.until_published(30)
    await brokers.until_collected()
    assert old.items() <= brokers.bucket.objects.items()


@pytest.mark.parametrize(("part", "start_offset"), [("head", 0), ("page", 20)])
async def test_a_lost_manifest_is_rebuilt_and_no_segment_is_deleted(brokers, part, start_offset):
    for _ in range(4):
        await brokers.archive()
        await brokers.evict()
        await brokers.configure(local_retention_ms=-2)
    await brokers.archive()
    await brokers.until_collected()
    await brokers.stop()
    head, segments, folder = brokers.head(), brokers.segments(), brokers.folder
    name = (head if part == "head" else head["pages"][0]["page"])["name"]
    brokers.bucket.delete(folder.key(name))
    brokers.bucket.delete(folder.published_key(name))
    await brokers.start()
    await brokers.elect(1)
    await until(lambda: name in brokers.status.conflict)
    assert SET_ASIDE in await resume(brokers)
    await brokers.until_published(start_offset)
    await until(lambda: not any(key.endswith(".page.json") for key in brokers.garbage()))
    assert (brokers.log.start_offset, brokers.status.conflict) == (start_offset, "")
    assert brokers.rows(segments) == brokers.lines
