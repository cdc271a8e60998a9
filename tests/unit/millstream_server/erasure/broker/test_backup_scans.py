"""A plan scans each backup that may have deleted records, unless that could do harm."""

from millstream_protocol.v1.backup_metadata_pb2 import BackupDestination, Erasure
from millstream_server.archive.backup_objects.point import BackupPoint, PartitionBackup, TopicBackup
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.erasure.planning.backups import may_gain, partitions_with, scan_obstacle
from millstream_server.storage.model.log_key import LogKey
from tests.fakes.erasure_images import LOGS, OTHER, with_erasures

KEY = LogKey(LOGS, 0)


def point(deleted_ms=None):
    """Return a point with the offsets 5 to 9."""
    backup = PartitionBackup(
        partition=0,
        manifest=ObjectRef("m", 1, 0),
        start_offset=5,
        log_start_offset=5,
        end_offset=10,
    )
    topic = TopicBackup(
        name="logs", topic_id=LOGS.hex(), partitions=(backup,), deleted_ms=deleted_ms
    )
    return BackupPoint(cluster_id="c", sequence=1, cut_ms=7, metadata=b"", topics=(topic,))


def test_a_round_in_progress_matters_only_for_deleted_offsets_after_the_point():
    assert not may_gain(point(), {KEY: [range(5)]})
    assert may_gain(point(), {KEY: [range(5), range(10, 11)]})
    assert may_gain(None, {KEY: [range(5)]})
    assert not may_gain(point(deleted_ms=3), {KEY: [range(10, 99)]})


def test_only_partitions_with_unscanned_offsets_are_read():
    assert partitions_with(point(), {KEY: [range(5), range(10, 11)]}) == []
    assert partitions_with(point(), {KEY: [range(6)]}) == [KEY]


def test_a_point_that_is_unrecorded_or_has_erased_records_is_not_scanned():
    def obstacle(cut_ms, erased_id):
        image = with_erasures(
            Erasure(number=1, topic_ids=[erased_id], record_count=1),
            destinations={"url": BackupDestination(cut_ms=cut_ms)},
        )
        return scan_obstacle(image, "url", point(), [LOGS])

    assert obstacle(7, OTHER) == ""
    assert "not the last complete backup" in obstacle(6, OTHER)
    assert "has not applied erasure 1" in obstacle(7, LOGS)
