"""Backup commits, restore sources and the progress of erasures in the metadata."""

import pytest

from millstream_metadata.metadata_version import BACKUP_VERSION
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import ChangeBackups
from tests.fakes.archive_metadata import ArchiveMetadata
from tests.fakes.metadata_requests import NEW_TOPIC_ID

ORIGINAL_ID = b"o" * 16


class Metadata(ArchiveMetadata):
    def __init__(self):
        super().__init__(version=BACKUP_VERSION)

    def change(self, **change):
        self.execute(change_backups=change)
        return self.image.backups

    def restore(self, **fields):
        attachment = {"topic_id": NEW_TOPIC_ID, "leader_epoch": 7, "sources": [{"end_offset": 5}]}
        attachment["shared"] = {"source_topic_id": ORIGINAL_ID, "url": "file:///b"}
        topic = {"name": "a", "partition_count": 1, "replication_factor": 3, **fields}
        self.execute(create_restored_topic={**topic, "attachment": attachment})
        return self

    def report(self, node_id, is_done=True, epoch=None):
        report = {"topic_id": NEW_TOPIC_ID, "node_id": node_id, "is_done": is_done}
        report["node_epoch"] = epoch or self.image.nodes[node_id].epoch
        return self.change(restore_reports={"reports": [report]})

    def finish_pass(self, node_id, pass_number, found=False):
        report = {"number": 1, "node_id": node_id, "pass_number": pass_number, "found": found}
        return self.change(erasure_report=report).erasures[1]


def test_a_point_is_committed_only_as_the_successor_of_the_current_one():
    metadata, first = Metadata().bind(), {"archive_id": "a1", "sequence": 1}
    assert metadata.change(commit=first) is metadata.change(commit=first)
    with pytest.raises(ServiceError, match="another backup point"):
        metadata.change(commit={**first, "sequence": 2})
    metadata.execute(bind_archive={"archive_id": "b2", "replaced_id": "a1"})
    assert metadata.image.backups.commit is None
    with pytest.raises(ServiceError, match="replaced"):
        metadata.change(commit=first)


def test_all_separate_backups_get_the_first_id_and_a_new_run_keeps_the_last_cut():
    metadata = Metadata()
    for url, backup_id, cut_ms in (("a", "1", 5), ("b", "2", 0), ("a", "3", 0)):
        state = metadata.change(destination={"url": url, "backup_id": backup_id, "cut_ms": cut_ms})
    assert [(d.backup_id, d.cut_ms) for d in state.destinations.values()] == [("1", 5), ("1", 0)]


def test_a_source_stays_until_every_replica_is_done_in_its_current_epoch():
    metadata = Metadata().restore().restore()
    assert metadata.topic.partitions[0].leader_epoch == 7
    assert metadata.report(1).sources
    assert metadata.report(2, epoch=99).sources
    assert metadata.report(1, is_done=False).sources
    assert metadata.report(2).sources
    assert not metadata.report(1).sources


@pytest.mark.parametrize("topic_id", [NEW_TOPIC_ID, ORIGINAL_ID])
def test_a_restore_blocks_erasures_until_its_topic_is_deleted(topic_id):
    metadata = Metadata().restore()
    with pytest.raises(ServiceError, match="still being restored"):
        metadata.change(erasure={"topic_ids": [topic_id]})
    metadata.execute(delete_topic={"topic_id": NEW_TOPIC_ID})
    assert not metadata.change(erasure={"topic_ids": [topic_id]}).sources


def test_a_topic_is_not_restored_from_a_backup_that_lacks_its_erasure():
    metadata = Metadata()
    metadata.change(erasure={"erasure_id": b"e", "topic_ids": [ORIGINAL_ID]})
    with pytest.raises(ServiceError, match="millstream backup file:///b"):
        metadata.restore()
    assert metadata.restore(applied_erasure_ids=[b"e"]).topic


def test_an_erasure_needs_a_later_pass_that_finds_nothing_and_a_clean_backup():
    metadata = Metadata().bind()
    for _ in range(2):
        assert metadata.change(erasure={"erasure_id": b"e"}).last_erasure == 1
    for report in ((1, 1), (2, 1), (1, 2, True), (2, 2), (1, 3), (2, 2)):
        assert not metadata.finish_pass(*report).are_replicas_clean
    assert metadata.finish_pass(2, 3).are_replicas_clean
    assert metadata.image.backups.pending_erasures()
    assert not metadata.change(backup_erased=1).pending_erasures()


def test_a_forgotten_backup_leaves_the_image():
    golden = b"\x42\x09file:///b"
    assert ChangeBackups(forgotten_url="file:///b").SerializeToString() == golden
    metadata = Metadata()
    metadata.change(origin={"url": "file:///b", "root": "c/1", "is_imported": True})
    metadata.change(destination={"url": "file:///b"})
    state = metadata.change(forgotten_url="file:///b")
    assert (state.destinations, state.restored_url) == ({}, "file:///b/c/1")
    state = metadata.change(forgotten_url="file:///b/c/1")
    assert (state.restored_url, state.origin.root) == ("", "c/1")
