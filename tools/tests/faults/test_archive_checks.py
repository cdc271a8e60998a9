"""The objects that a fault campaign expects the archive to delete once they are unused."""

from tools.campaigns.faults.archive_checks import without_later_backups

FOLDER = f"cluster/archive/data/{'0' * 32}/partition=0"
EARLIER_CHUNK = f"{FOLDER}/000000000007-0-a.backup.chunk.zst"
LATER_CHUNK = f"{FOLDER}/000000000008-0-b.backup.chunk.zst"
SEGMENT = f"{FOLDER}/000000000008-0-c.parquet"


def test_only_the_backup_objects_from_before_the_wait_are_checked():
    assert without_later_backups([EARLIER_CHUNK, LATER_CHUNK], {EARLIER_CHUNK}) == {EARLIER_CHUNK}


def test_a_deleted_object_is_no_longer_checked():
    assert not without_later_backups([LATER_CHUNK], {EARLIER_CHUNK})


def test_an_object_that_the_archive_uploads_during_the_wait_is_checked():
    assert without_later_backups([SEGMENT], set()) == {SEGMENT}
