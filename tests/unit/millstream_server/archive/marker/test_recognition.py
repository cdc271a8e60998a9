"""The objects that identify an archive whose marker is missing."""

from msgspec.structs import replace

from millstream_metadata.archive import ArchivePointer, ArchiveState
from millstream_metadata.image import EMPTY_IMAGE, TopicState
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit, StoredObject
from millstream_server.archive.marker.recognition import witness_keys

DAY_MS = 86_400_000


def witnesses(head_days, point_day=None):
    zeros = dict.fromkeys(ArchivePointer.__struct_fields__, 0)
    pointers = {
        (b"id", day): ArchivePointer(
            **zeros | {"head": f"head-{day}", "append_timestamp_ms": day * DAY_MS}
        )
        for day in head_days
    }
    topics = {b"id": TopicState("logs", b"id", False, {}, ())}
    image = replace(EMPTY_IMAGE, topics=topics, archive=ArchiveState("a", pointers))
    if point_day is not None:
        commit = BackupCommit(point=StoredObject(name="point"), cut_ms=point_day * DAY_MS)
        image = replace(image, backups=replace(image.backups, commit=commit))
    return {key.rpartition("/")[2] for key in witness_keys(image)}


def test_objects_that_may_have_expired_with_the_marker_are_not_required():
    assert witnesses([1, 90]) == {"head-90"}
    assert witnesses([1], point_day=90) == {"point"}


def test_all_objects_of_the_latest_day_are_required():
    assert witnesses([1, 90], point_day=90) == {"head-90", "point"}


def test_a_cluster_without_commits_has_no_witness():
    assert not witnesses([])
